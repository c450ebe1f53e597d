// The client program for node-postgres; see drivers_test.go.

const fs = require('node:fs');
const timers = require('node:timers/promises');
const { Pool } = require('pg');

// Node.js verifies the certificate and the host name by default, which is what verify-full means.
const pool = new Pool({ ssl: { ca: fs.readFileSync(process.env.PGSSLROOTCERT) } });

// Without these listeners, the process exits when a connection is closed between two queries.
const logError = (error) => console.error(error.message);
pool.on('error', logError);
pool.on('connect', (client) => client.on('error', logError));

(async () => {
  for (;;) {
    await pool.query('INSERT INTO commits DEFAULT VALUES').then(() => console.log('committed'), logError);
    await timers.setTimeout(20);
  }
})();
