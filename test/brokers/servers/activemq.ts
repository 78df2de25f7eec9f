/** Starts Debian's ActiveMQ for one spec file, with a plain port, a TLS port and a TLS port for client certificates. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../lib/stores/postgres/embedded/embedded-postgres.js';
import { PASSWORD, Server, USER } from './server.js';

/** A second user, whose password has characters that STOMP escapes in other headers. */
export const ODD_LOGIN = { username: 'odd', password: 'a:b\\n,ü €' };

export interface ActiveMq {
  readonly server: Server;
  /** The broker's certificate is valid for 127.0.0.1, and for no host name. */
  readonly ports: { tls: number; mutualTls: number };
  /** Reads `ca.pem`, `other-ca.pem`, `client.pem` or `client.key`. */
  read(file: string): Buffer;
}

const HOME = '/usr/share/activemq';
const STORE_PASSWORD = 'changeit';

export function activeMq(): ActiveMq {
  const ports = { tls: 0, mutualTls: 0 };
  let home = '';
  const server = new Server('stomp', async (port, folder) => {
    home = folder;
    ports.tls = await freePort();
    ports.mutualTls = await freePort();
    makeCertificates(folder);
    return {
      // The script /usr/bin/activemq changes the user and stays the parent of the JVM, so a kill would not reach the JVM.
      command: [
        'java',
        // These three settings shorten the start of the JVM.
        '-XX:TieredStopAtLevel=1',
        '-XX:+UseSerialGC',
        '-Xmx256m',
        `-Djava.io.tmpdir=${folder}`,
        '-Dlog4j.configuration=file:log4j.properties',
        ...['key', 'trust'].flatMap((store) => [
          `-Djavax.net.ssl.${store}Store=broker.p12`,
          `-Djavax.net.ssl.${store}StorePassword=${STORE_PASSWORD}`,
        ]),
        `-Dactivemq.home=${HOME}`,
        `-Dactivemq.base=${folder}`,
        '-jar',
        `${HOME}/bin/activemq.jar`,
        'start',
        'xbean:file:activemq.xml?validate=false',
      ],
      ready: /Apache ActiveMQ .* started/,
      files: {
        'activemq.xml': configuration(port, ports),
        'log4j.properties': [
          'log4j.rootLogger=WARN, console',
          'log4j.logger.org.apache.activemq.broker.BrokerService=INFO',
          'log4j.appender.console=org.apache.log4j.ConsoleAppender',
          'log4j.appender.console.layout=org.apache.log4j.SimpleLayout',
        ].join('\n'),
      },
    };
  });
  return { server, ports, read: (file) => readFileSync(join(home, file)) };
}

/** The users may do no more than the manual asks for. */
function configuration(port: number, { tls, mutualTls }: ActiveMq['ports']): string {
  return `<?xml version="1.0" encoding="UTF-8"?>
<beans xmlns="http://www.springframework.org/schema/beans">
  <broker xmlns="http://activemq.apache.org/schema/core" brokerName="test" useJmx="false" persistent="false">
    <plugins>
      <simpleAuthenticationPlugin>
        <users>
          <authenticationUser username="${USER}" password="${PASSWORD}" groups="apps"/>
          <authenticationUser username="${ODD_LOGIN.username}" password="${ODD_LOGIN.password}" groups="apps"/>
        </users>
      </simpleAuthenticationPlugin>
      <authorizationPlugin>
        <map>
          <authorizationMap>
            <authorizationEntries>
              <authorizationEntry topic="ratchet.>" read="apps" write="apps" admin="apps"/>
              <authorizationEntry topic="ActiveMQ.Advisory.>" admin="apps"/>
            </authorizationEntries>
          </authorizationMap>
        </map>
      </authorizationPlugin>
    </plugins>
    <transportConnectors>
      <transportConnector uri="stomp://127.0.0.1:${port}"/>
      <transportConnector uri="stomp+ssl://127.0.0.1:${tls}"/>
      <transportConnector uri="stomp+ssl://127.0.0.1:${mutualTls}?transport.needClientAuth=true"/>
    </transportConnectors>
  </broker>
</beans>`;
}

/**
 * The broker's certificate signs itself and the client's certificate. So one file is both the key store and the trust
 * store of the broker, and no `keytool` has to run.
 */
function makeCertificates(folder: string): void {
  const openssl = (command: string): unknown =>
    execFileSync('openssl', command.split(' '), { cwd: folder, stdio: 'pipe' });
  const create = (name: string, more: string): unknown =>
    openssl(
      'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 ' +
        `-subj /O=${name} -keyout ${name}.key -out ${name}.pem ${more}`,
    );
  for (const name of ['ca', 'other-ca']) create(name, '-addext subjectAltName=IP:127.0.0.1');
  create('client', '-CA ca.pem -CAkey ca.key');
  openssl(`pkcs12 -export -in ca.pem -inkey ca.key -out broker.p12 -passout pass:${STORE_PASSWORD}`);
}
