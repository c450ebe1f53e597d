package protected

import (
	"context"
	"net/http"

	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// ExchangePath is the endpoint at which members exchange their settings. Both bodies are sealed, because the addresses of
// the members come from the DCS.
const ExchangePath = "/protected-exchange"

// peer is one run of another member. The session changes when the member returns.
type peer struct{ url, session string }

// Exchange serves ExchangePath. It takes note of another member's sealed settings, and returns the newest that it knows.
// It waits neither for the disk nor for the DCS.
func (k *Keeper) Exchange(sealed []byte) ([]byte, error) {
	ring, err := k.keyring()
	if err != nil {
		return nil, err
	}
	offered, _, err := ring.open(sealed)
	if err != nil {
		return nil, err
	}
	known := k.learn(document{})
	newest := k.learn(offered)
	if newest.compare(known) > 0 {
		k.Refresh()
	}
	return ring.seal(newest), nil
}

// exchangeWithPeers exchanges the newest settings with the peers that are not known to have them, and reports whether all
// of those have responded.
func (k *Keeper) exchangeWithPeers(ctx context.Context, ring keyring, peers []peer) (isComplete bool) {
	own := k.learn(document{})
	responses := parallel.Map(peers, func(p peer) *document {
		if text, ok := k.agreed[p]; ok && text == string(own.text) {
			return &own
		}
		return k.exchangeWith(ctx, ring, p, own)
	})

	isComplete = true
	k.agreed = map[peer]string{}
	for i, d := range responses {
		if d == nil {
			isComplete = false
			continue
		}
		k.learn(*d)
		k.agreed[peers[i]] = string(d.text)
	}
	return isComplete
}

// exchangeWith returns the settings of a peer, or nil if it gives no authentic response.
func (k *Keeper) exchangeWith(ctx context.Context, ring keyring, p peer, own document) *document {
	url, err := api.EndpointURL(p.url, ExchangePath)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, api.PeerTimeout)
	defer cancel()
	text, code, err := k.config.Post(ctx, url, ring.seal(own))
	if err != nil || code != http.StatusOK {
		return nil
	}
	d, _, err := ring.open([]byte(text))
	if err != nil {
		return nil
	}
	return &d
}
