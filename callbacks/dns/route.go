package dns

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/miekg/dns"

	"github.com/pgregent/pgregent/callbacks"
)

// checkRoute tests that every server that responds has exactly this member's records. One response is enough, because a
// resolver passes over a server that is down. It reads only the fields that Apply does not change.
func (n *updater) checkRoute(ctx context.Context, _ callbacks.Primary) error {
	found := make([]string, len(n.servers))
	errs := make([]error, len(n.servers))
	var wg sync.WaitGroup
	for i, server := range n.servers {
		wg.Go(func() { found[i], errs[i] = n.lookUpTargets(ctx, server) })
	}
	wg.Wait()
	if !slices.Contains(errs, nil) {
		return errors.Join(errs...)
	}
	want := n.formatTargets(n.records)
	for i, server := range n.servers {
		if errs[i] == nil && found[i] != want {
			return &callbacks.RouteError{
				Err: fmt.Errorf("%s resolves %s to [%s] instead of [%s]", server, n.name, found[i], want),
				Remedy: "delete the other records of the name, and check the zone transfers of a secondary server; " +
					"the primary restores its own records within a minute",
			}
		}
	}
	return nil
}

// lookUpTargets returns the targets of the name on one server, in the format of formatTargets.
func (n *updater) lookUpTargets(ctx context.Context, server string) (string, error) {
	kinds := []uint16{dns.TypeA, dns.TypeAAAA} // A stray record of the other address family misleads clients too.
	if kind := n.records[0].Header().Rrtype; !slices.Contains(kinds, kind) {
		kinds = []uint16{kind}
	}
	var records []dns.RR
	for _, kind := range kinds {
		query := new(dns.Msg).SetQuestion(n.name, kind)
		query.RecursionDesired = false
		response, err := n.sendSigned(ctx, server, query)
		if err != nil {
			return "", fmt.Errorf("look up %s on %s: %w", n.name, server, err)
		}
		records = append(records, response.Answer...)
	}
	return n.formatTargets(records), nil
}

// formatTargets lists the data of the name's records in a canonical order.
func (n *updater) formatTargets(records []dns.RR) string {
	var targets []string
	for _, r := range records {
		if strings.EqualFold(r.Header().Name, n.name) {
			targets = append(targets, strings.ToLower(strings.TrimPrefix(r.String(), r.Header().String())))
		}
	}
	slices.Sort(targets)
	return strings.Join(slices.Compact(targets), ", ")
}
