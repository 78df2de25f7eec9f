/** Shows the streams of a chat. All text is added as text nodes, so neither a user nor the model can inject HTML. */
const $ = (selector) => document.querySelector(selector);
const MAX_RESTARTS = 20;

/** The questions, with the ids of their answers. They survive a reload, and the streams have everything else. */
const chat = history.state ?? [];

function element(tag, className, ...children) {
  const node = Object.assign(document.createElement(tag), { className });
  node.append(...children);
  return node;
}

/** Keeps the children of `box` equal to the values of a stream, and calls `onEnd` with the job's status. */
function follow(path, box, render, onEnd, restarts = 0) {
  const source = new EventSource(path + location.search);
  const end = (status) => {
    box.ariaBusy = false;
    onEnd?.(status);
  };
  box.ariaBusy = true;
  source.onmessage = ({ data }) => {
    const event = JSON.parse(data);
    if (event.type === 'value') {
      box.append(Object.assign(render(event.value), { attempt: event.attempt }));
    } else if (event.type === 'drop') {
      for (const node of Array.from(box.childNodes)) if (event.attempts.includes(node.attempt)) node.remove();
    } else {
      source.close(); // Otherwise the browser reconnects.
      end(event.status);
    }
  };
  // After a lost connection, the browser resumes by itself with Last-Event-ID. It gives up at a status such as a proxy's 502.
  source.onerror = ({ data: serverError }) => {
    if (source.readyState !== EventSource.CLOSED && !serverError) return;
    source.close();
    if (restarts === MAX_RESTARTS) return end('unavailable');
    setTimeout(() => {
      box.replaceChildren();
      follow(path, box, render, onEnd, restarts + 1);
    }, 1000);
  };
}

function renderPart(id, { type, step, text }) {
  const part = element('p', type, ...(text ? [text] : []));
  if (type === 'reply')
    follow(`answers/${id}/replies/${step}`, part, (token) => document.createTextNode(token));
  if (type === 'approval') {
    for (const [label, approved] of [
      ['Approve', true],
      ['Deny', false],
    ]) {
      const button = part.appendChild(element('button', '', label));
      // The next tool's button can appear under the pointer before the second click of a double click.
      button.onclick = ({ detail }) => detail > 1 || post(`answers/${id}/approvals/${step}`, { approved });
    }
  }
  return part;
}

function show({ question, id }) {
  const answer = element('div', 'answer');
  $('#chat').append(element('article', '', element('p', 'question', question), answer));
  setBusy(true);
  follow(
    `answers/${id}`,
    answer,
    (part) => renderPart(id, part),
    (status) => {
      answer.dataset.status = status;
      if (id === chat.at(-1).id) setBusy(false);
    },
  );
}

function setBusy(isBusy) {
  $('#send').disabled = isBusy;
  $('#stop').disabled = !isBusy;
  $('#regenerate').disabled = isBusy || chat.length === 0;
}

/** Returns the response, or shows the problem and returns `undefined`. */
async function post(path, body = {}) {
  const request = {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  };
  const response = await fetch(path + location.search, request).catch(() => undefined);
  $('#problem').textContent = response?.ok
    ? ''
    : `That did not work: ${response?.statusText ?? 'no connection'}`;
  return response?.ok ? response : undefined;
}

/** Starts an answer, and shows it at `index` of the chat. */
async function start(path, question, index) {
  $('#send').disabled = $('#regenerate').disabled = true;
  const response = await post(path, { question });
  if (!response) return setBusy(false);
  chat[index] = { question, ...(await response.json()) };
  history.replaceState(chat, '');
  $('#chat').children[index]?.remove();
  show(chat[index]);
  return true;
}

$('form').onsubmit = async (event) => {
  event.preventDefault();
  const path = chat.length > 0 ? `answers/${chat.at(-1).id}/next` : 'answers';
  if (await start(path, $('input').value, chat.length)) $('form').reset();
};
$('#stop').onclick = () => post(`answers/${chat.at(-1).id}/cancel`);
$('#regenerate').onclick = () =>
  start(`answers/${chat.at(-1).id}/regenerate`, chat.at(-1).question, chat.length - 1);
chat.forEach(show);
