package ctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/join"
	"github.com/pgregent/pgregent/internal/pki"
)

// tokenResult is the JSON form of a token. Only token create knows the token itself.
type tokenResult struct {
	ID      string    `json:"id"`
	Token   string    `json:"token,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
}

// tokenCommand returns the command that groups the operations on join tokens. patronictl has no equivalent.
func (a *app) tokenCommand() *cobra.Command {
	subcommand := func(use, short string, args int, f func(context.Context, *session, []string) error) *cobra.Command {
		return a.withJSON(&cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(args),
			RunE: func(c *cobra.Command, args []string) error {
				return a.forEachCluster(c.Context(), nil, func(s *session) error {
					ctx, cancel := context.WithTimeout(c.Context(), dcsTimeout)
					defer cancel()
					return f(ctx, s, args)
				})
			}})
	}
	var ttl time.Duration
	var witnessOnly bool
	create := subcommand("create", "Print a new token for pgregent join", 0,
		func(ctx context.Context, s *session, _ []string) error { return s.createToken(ctx, ttl, witnessOnly) })
	create.Long = `Print a new token for pgregent join. Run this command on a data member.

Any number of machines can join with the token until it expires or is revoked. Whoever joins gets full access to the
cluster and its data, so keep the token secret. It cannot be shown again.`
	create.Flags().DurationVar(&ttl, "ttl", join.DefaultTokenTTL, "time until the token expires, such as 10m or 24h")
	create.Flags().BoolVar(&witnessOnly, "witness", false, "admit only witnesses, which get neither the data nor any password")
	list := subcommand("list", "List the tokens that are valid", 0,
		func(_ context.Context, s *session, _ []string) error { return s.listTokens() })
	revoke := subcommand("revoke ID", "Make a token invalid; members that joined with it are not affected", 1,
		func(ctx context.Context, s *session, args []string) error { return s.revokeToken(ctx, args[0]) })
	c := commandGroup("token", "Create, list and revoke join tokens", create, list, revoke)
	c.SetFlagErrorFunc(FlagError)
	markUsageErrors([]*cobra.Command{c})
	return c
}

func (s *session) createToken(ctx context.Context, ttl time.Duration, witnessOnly bool) error {
	if ttl < time.Second {
		return usageError{fmt.Errorf("--ttl is %v, expected at least 1s", ttl)}
	}
	if s.config.PKI.Dir == "" {
		return errNoPKI
	}
	ca, err := pki.Dir(s.config.PKI.Dir).LoadAuthority()
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("this machine does not have the key of the certificate authority (%w); run this command on a "+
			"data member", err)
	}
	if err != nil {
		return err
	}
	token, err := join.CreateToken(ctx, s.store, ca, s.config.RestAPI.ConnectAddress, ttl, witnessOnly)
	if err != nil {
		return err
	}
	s.app.jsonResult = tokenResult{ID: token.ID, Token: token.Encode()}
	s.app.printLine("%s", token.Encode())
	return nil
}

func (s *session) listTokens() error {
	results := []tokenResult{}
	t := table{columns: []string{"ID", "Expires"}}
	for _, token := range join.Tokens(s.snap) {
		results = append(results, tokenResult{ID: token.ID, Expires: token.Expires})
		t.rows = append(t.rows, []any{token.ID, token.Expires.Format(time.RFC3339)})
	}
	s.app.jsonResult = results
	return t.print(s.app.Out, "pretty", "")
}

// revokeToken accepts the token's ID or the whole token.
func (s *session) revokeToken(ctx context.Context, id string) error {
	if token, err := join.ParseToken(id); err == nil {
		id = token.ID
	}
	if err := join.RevokeToken(ctx, s.store, id); err != nil {
		return fmt.Errorf("cannot revoke the token: %w", err)
	}
	s.app.jsonResult = tokenResult{ID: id}
	s.app.printLine("Revoked token %s", id)
	return nil
}
