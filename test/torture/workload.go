//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/test/torture/history"
)

const (
	accounts = 10
	// The clients use activeLists lists at a time, and move on by one after every appendsPerList values.
	activeLists    = 8
	appendsPerList = 32
)

const schema = `CREATE TABLE lists (key bigint PRIMARY KEY, elements bigint[] NOT NULL);
	CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL);
	CREATE TABLE ledger (id bigint PRIMARY KEY, source int NOT NULL, target int NOT NULL, amount bigint NOT NULL);
	INSERT INTO accounts SELECT generate_series(0, 9), 0`

// stateSQL returns a history.State as JSON.
const stateSQL = `SELECT json_build_object(
	'Lists', (SELECT json_object_agg(key, elements ORDER BY key) FROM lists),
	'Ledger', (SELECT json_agg(json_build_object('id', id, 'from', source, 'to', target, 'amount', amount) ORDER BY id) FROM ledger),
	'Balances', (SELECT json_agg(balance ORDER BY id) FROM accounts))`

// workload runs clients through the proxy and records their transactions.
type workload struct {
	cluster *cluster
	began   time.Time
	lastID  atomic.Int64
	// lastWrite is when the latest write that was acknowledged had been invoked.
	lastWrite atomic.Int64
	cancel    context.CancelFunc
	running   sync.WaitGroup

	mu   sync.Mutex
	txns []history.Txn
}

func startWorkload(c *cluster) *workload {
	ctx, cancel := context.WithCancel(context.Background())
	w := &workload{cluster: c, began: time.Now(), cancel: cancel}
	id := 0
	for _, m := range c.apps {
		// A client that only reads keeps running on a former leader, where the others wait for their commits.
		for _, body := range []body{(*client).appendAndRead, (*client).appendAndRead, (*client).read, (*client).transferOrAudit} {
			id++
			client := &client{workload: w, id: id, proxy: m, body: body, rng: rand.New(rand.NewPCG(c.options.seed, ^uint64(id)))}
			w.running.Go(func() { client.run(ctx) })
		}
	}
	return w
}

func (w *workload) now() time.Duration { return time.Since(w.began) }

// stop waits for the transactions in progress, and returns the history.
func (w *workload) stop() []history.Txn {
	w.cancel()
	w.running.Wait()
	return w.txns
}

// awaitWrite waits until a write that begins after the call is acknowledged.
func (w *workload) awaitWrite(timeout time.Duration) error {
	since := w.now()
	return retry(timeout, func() error {
		if time.Duration(w.lastWrite.Load()) <= since {
			return errors.New("no write was acknowledged for " + timeout.String())
		}
		return nil
	})
}

// body runs the statements of a transaction, and records them in t.
type body func(c *client, ctx context.Context, tx pgx.Tx, t *history.Txn) error

// client is one session at a time.
type client struct {
	*workload
	id    int
	proxy *machine
	body  body
	rng   *rand.Rand
	conn  *pgx.Conn
}

func (c *client) run(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(between(c.rng, 0, 300*time.Millisecond)) {
		if (c.conn == nil || c.conn.IsClosed()) && c.connect(ctx) != nil {
			continue
		}
		t := c.transact()
		c.mu.Lock()
		c.txns = append(c.txns, t)
		c.mu.Unlock()
		if t.Outcome == history.Committed && t.Writes() {
			c.lastWrite.Store(int64(t.Invoked))
		}
	}
	if c.conn != nil {
		_ = c.conn.Close(ctx)
	}
}

func (c *client) connect(ctx context.Context) error {
	// A sequential scan would lock the whole table for the purposes of SERIALIZABLE, and abort most transactions.
	config, err := pgx.ParseConfig("host=" + c.proxy.address() + " user=app password=secret sslmode=require connect_timeout=10 " +
		"enable_seqscan=off jit=off")
	if err != nil {
		return err
	}
	config.TLSConfig = &tls.Config{RootCAs: c.cluster.trusted.Load(), ServerName: "localhost"} // as on the proxy's machine
	c.conn, err = pgx.ConnectConfig(ctx, config)
	return err
}

// transact runs one transaction. One in twenty has a short timeout, and another gets a cancel request. So does every other commit that
// is slow, as after a driver's query timeout. Like most applications, the client ignores warnings.
func (c *client) transact() history.Txn {
	t := history.Txn{Client: c.id, Invoked: c.now(), Outcome: history.Aborted}
	timeout := 10 * time.Second
	switch c.rng.IntN(20) {
	case 0:
		timeout = between(c.rng, 20*time.Millisecond, time.Second)
	case 1:
		if !c.cluster.options.steps { // There is no commit hold then.
			defer c.cancelAfter(between(c.rng, 0, 30*time.Millisecond))()
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	tx, err := c.conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.Serializable})
	if err == nil {
		err = c.body(c, ctx, tx, &t)
	}
	if err == nil {
		if c.rng.IntN(2) == 0 && !c.cluster.options.steps {
			defer c.cancelAfter(between(c.rng, 50*time.Millisecond, 400*time.Millisecond))()
		}
		err = tx.Commit(ctx)
		t.Outcome = commitOutcome(err)
	} else if tx != nil {
		_ = tx.Rollback(ctx) // pgx closes the connection if this fails.
	}
	t.Completed = c.now()
	if err != nil {
		t.Error = err.Error()
	}
	return t
}

// cancelAfter sends a cancel request, unless stop is called first. stop waits for a request that is being sent, so that it does not
// affect the next transaction.
func (c *client) cancelAfter(delay time.Duration) (stop func()) {
	conn, sent := c.conn.PgConn(), make(chan struct{})
	timer := time.AfterFunc(delay, func() {
		defer close(sent)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = conn.CancelRequest(ctx)
	})
	return func() {
		if !timer.Stop() {
			<-sent
		}
	}
}

func commitOutcome(err error) history.Outcome {
	const serializationFailure = "40001"
	var pgErr *pgconn.PgError
	switch {
	case err == nil:
		return history.Committed
	case errors.As(err, &pgErr) && pgErr.Code == serializationFailure:
		return history.Aborted
	}
	return history.Unknown
}

func (c *client) appendAndRead(ctx context.Context, tx pgx.Tx, t *history.Txn) error {
	return c.accessLists(ctx, tx, t, 0.6)
}

func (c *client) read(ctx context.Context, tx pgx.Tx, t *history.Txn) error {
	return c.accessLists(ctx, tx, t, 0)
}

func (c *client) accessLists(ctx context.Context, tx pgx.Tx, t *history.Txn, appendProbability float64) (err error) {
	for range 1 + c.rng.IntN(4) {
		op := history.Op{Key: c.lastID.Load()/appendsPerList + c.rng.Int64N(activeLists)}
		if c.rng.Float64() < appendProbability {
			op.Append = c.lastID.Add(1)
			_, err = tx.Exec(ctx, `INSERT INTO lists VALUES ($1, ARRAY[$2::bigint])
				ON CONFLICT (key) DO UPDATE SET elements = lists.elements || $2::bigint`, op.Key, op.Append)
		} else {
			err = tx.QueryRow(ctx, "SELECT (SELECT elements FROM lists WHERE key = $1)", op.Key).Scan(&op.Read)
		}
		t.Ops = append(t.Ops, op)
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *client) transferOrAudit(ctx context.Context, tx pgx.Tx, t *history.Txn) error {
	if c.rng.IntN(3) == 0 {
		return tx.QueryRow(ctx, "SELECT array_agg(balance ORDER BY id) FROM accounts").Scan(&t.Balances)
	}
	pair := c.rng.Perm(accounts)
	transfer := history.Transfer{ID: c.lastID.Add(1), From: pair[0], To: pair[1], Amount: 1 + c.rng.Int64N(100)}
	t.Transfer = &transfer
	var batch pgx.Batch
	batch.Queue("UPDATE accounts SET balance = balance - $2 WHERE id = $1", transfer.From, transfer.Amount)
	batch.Queue("UPDATE accounts SET balance = balance + $2 WHERE id = $1", transfer.To, transfer.Amount)
	batch.Queue("INSERT INTO ledger VALUES ($1, $2, $3, $4)", transfer.ID, transfer.From, transfer.To, transfer.Amount)
	return tx.SendBatch(ctx, &batch).Close()
}

func between(rng *rand.Rand, low, high time.Duration) time.Duration {
	return low + time.Duration(rng.Int64N(int64(high-low)))
}
