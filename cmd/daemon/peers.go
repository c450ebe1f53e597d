package daemon

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/rest"
)

// peers asks the other members, with the users and certificates of the newest file. While passwords are replaced on one
// member after another, those who were not reloaded yet want the ones before.
type peers struct {
	now atomic.Pointer[asking]
}

type asking struct {
	as     config.Ctl
	client *rest.Client
	former *asking // nil: there was none
}

var _ ha.Peers = (*peers)(nil)

// prepare reads the files of the section; take puts it in force.
func (p *peers) prepare(c config.Ctl) (take func(), err error) {
	client, err := peerClient(c)
	if err != nil {
		return nil, err
	}
	return func() {
		next, last := &asking{as: c, client: client}, p.now.Load()
		switch {
		case last == nil:
		case last.as.Username == c.Username && last.as.Password == c.Password:
			next.former = last.former
		default:
			next.former = &asking{client: last.client}
		}
		p.now.Store(next)
	}, nil
}

// Status implements ha.Peers.
func (p *peers) Status(ctx context.Context, apiURL string) (rest.Status, error) {
	return p.now.Load().client.Status(ctx, apiURL)
}

// Events are what the member remembers.
func (p *peers) Events(ctx context.Context, apiURL string, since time.Time, newest int) (events.Lines, error) {
	return p.now.Load().client.Events(ctx, apiURL, since, newest)
}

// Post implements ha.Peers. A request that is refused for its user did nothing.
func (p *peers) Post(ctx context.Context, url string, body []byte) (text string, code int, err error) {
	now := p.now.Load()
	text, code, err = now.client.Post(ctx, url, body)
	if err == nil && code == http.StatusUnauthorized && now.former != nil {
		return now.former.client.Post(ctx, url, body)
	}
	return text, code, err
}
