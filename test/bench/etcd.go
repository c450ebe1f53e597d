package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
)

// etcdServer is a running single-member etcd server.
type etcdServer struct {
	*process
	Addr    string // host:port for clients
	metrics string
}

// startEtcd starts a server with its data under dir and waits until it is healthy. It uses fsync, as in production.
func startEtcd(dir string) (*etcdServer, error) {
	program, err := etcdserver.Binary()
	if err != nil {
		return nil, err
	}
	var at [3]string
	for i := range at {
		port, err := freePort()
		if err != nil {
			return nil, err
		}
		at[i] = fmt.Sprintf("127.0.0.1:%d", port)
	}
	e := &etcdServer{Addr: at[0], metrics: "http://" + at[2]}
	log := filepath.Join(dir, "etcd.log")
	e.process, err = startProcess(log, "", program, "--name=m0", "--data-dir="+filepath.Join(dir, "etcd"),
		"--listen-client-urls=http://"+at[0], "--advertise-client-urls=http://"+at[0],
		"--listen-peer-urls=http://"+at[1], "--initial-advertise-peer-urls=http://"+at[1],
		"--initial-cluster=m0=http://"+at[1],
		"--listen-metrics-urls="+e.metrics, "--log-level=warn", "--logger=zap")
	if err != nil {
		return nil, err
	}
	err = await(context.Background(), 20*time.Second, "etcd is healthy", func() bool {
		res, err := http.Get(e.metrics + "/health")
		if err == nil {
			_ = res.Body.Close()
		}
		return err == nil && res.StatusCode == http.StatusOK
	})
	if err != nil {
		e.Kill()
		output, _ := os.ReadFile(log)
		return nil, fmt.Errorf("%w: %s", err, output)
	}
	return e, nil
}

// Metrics returns the server's metrics, both by name{labels} and by name summed over all labels.
func (e *etcdServer) Metrics(ctx context.Context) (map[string]float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.metrics+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return parseMetrics(string(text)), err
}

// parseMetrics parses the Prometheus text format into the form that Metrics returns.
func parseMetrics(text string) map[string]float64 {
	out := map[string]float64{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		i := strings.LastIndexByte(line, ' ')
		if i < 0 || strings.HasPrefix(line, "#") {
			continue
		}
		v, err := strconv.ParseFloat(line[i+1:], 64)
		if err != nil {
			continue
		}
		name, _, labelled := strings.Cut(line[:i], "{")
		out[name] += v
		if labelled {
			out[line[:i]] = v
		}
	}
	return out
}

// RequestCounts returns the number of gRPC messages the server has received, in total and per method. A unary call
// counts once. A stream counts once per request and once more when the client closes it, so a single-request stream
// such as a LeaseKeepAlive counts twice.
func (e *etcdServer) RequestCounts(ctx context.Context) (all float64, methods map[string]float64, err error) {
	m, err := e.Metrics(ctx)
	methods = map[string]float64{}
	for name, v := range m {
		labels, ok := strings.CutPrefix(name, receivedMessagesMetric+"{")
		_, method, found := strings.Cut(labels, `grpc_method="`)
		method, _, _ = strings.Cut(method, `"`)
		if ok && found {
			methods[method] += v
		}
	}
	return m[receivedMessagesMetric], methods, err
}

// receivedMessagesMetric is the metric that RequestCounts reads.
const receivedMessagesMetric = "grpc_server_msg_received_total"
