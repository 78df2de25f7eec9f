/** The brokers' entries where the packages among the arguments are not installed. Nothing connects. */
const Module = require('node:module');

const load = Module._load;
Module._load = function (name, ...rest) {
  if (process.argv.includes(name)) throw Object.assign(new Error(name), { code: 'MODULE_NOT_FOUND' });
  return load.call(this, name, ...rest);
};

for (const entry of ['redis', 'nats', 'amqp', 'stomp']) {
  const [Coordinator] = Object.values(require(`nestjs-ratchet/${entry}`));
  try {
    console.log(new Coordinator(`${entry}://broker:1`).health().broker);
  } catch ({ code, message }) {
    console.log(code, message.split('. ').at(-1));
  }
}
