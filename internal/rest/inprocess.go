package rest

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"sync"
)

// NewInProcessTransport returns a transport that passes each request to a REST API of n without a connection. The requests are
// authenticated as user, with the admin role.
func NewInProcessTransport(n Node, services Services, user string) http.RoundTripper {
	password := rand.Text()
	return inProcessTransport{NewHandler(n, Options{Username: user, Password: password}).WithServices(services), user, password}
}

type inProcessTransport struct {
	handler        http.Handler
	user, password string
}

// RoundTrip implements http.RoundTripper. As over a connection, it returns when the response begins, and the body is streamed.
func (t inProcessTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	received := req.Clone(ctx)
	received.SetBasicAuth(t.user, t.password)
	received.RemoteAddr = "the same process"
	if received.Body == nil {
		received.Body = http.NoBody
	}
	body, pipe := io.Pipe()
	w := &pipeResponse{PipeWriter: pipe, header: http.Header{}, began: make(chan struct{})}
	go func() {
		defer context.AfterFunc(ctx, func() { _ = pipe.CloseWithError(ctx.Err()) })()
		defer func() {
			if p := recover(); p != nil { // A handler aborts a response with a panic.
				_ = pipe.CloseWithError(fmt.Errorf("the response was aborted: %v", p))
			}
			w.WriteHeader(http.StatusOK)
			_ = pipe.Close()
			_ = received.Body.Close()
		}()
		t.handler.ServeHTTP(w, received)
	}()
	select {
	case <-w.began:
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		_ = body.Close()
		return nil, err
	}
	return &http.Response{StatusCode: w.code, Header: w.sent, Body: body, ContentLength: -1, Request: req}, nil
}

// pipeResponse is an http.ResponseWriter that writes the body to a pipe.
type pipeResponse struct {
	*io.PipeWriter
	header http.Header

	begin sync.Once
	began chan struct{} // closed when code and sent are set
	code  int
	sent  http.Header
}

func (w *pipeResponse) Header() http.Header { return w.header }

func (w *pipeResponse) WriteHeader(code int) {
	w.begin.Do(func() {
		w.code = code
		w.sent = w.header.Clone()
		close(w.began)
	})
}

func (w *pipeResponse) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.PipeWriter.Write(p)
}
