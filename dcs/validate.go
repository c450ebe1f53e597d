package dcs

import (
	"errors"
	"fmt"
)

// ErrMalformed is returned for a Txn that violates the rules documented on Txn, Cond and Op. Nothing was sent.
var ErrMalformed = errors.New("the transaction is malformed")

// Validate checks the rules common to all Stores: keys are not empty and do not begin with '/', no key appears twice in
// If or twice in Then, and a delete has neither a value nor a session. The error wraps ErrMalformed.
func (t Txn) Validate() error {
	for i, c := range t.If {
		if err := validateKey(c.Key); err != nil {
			return fmt.Errorf("%w: condition %d: %w", ErrMalformed, i+1, err)
		}
		for _, d := range t.If[:i] {
			if c.Key == d.Key {
				return fmt.Errorf("%w: duplicate condition on the key %q", ErrMalformed, c.Key)
			}
		}
	}
	for i, o := range t.Then {
		if err := validateKey(o.Key); err != nil {
			return fmt.Errorf("%w: operation %d: %w", ErrMalformed, i+1, err)
		}
		if o.Delete && (o.Session != "" || len(o.Value) != 0) {
			return fmt.Errorf("%w: the delete of %q must not have a value or a session", ErrMalformed, o.Key)
		}
		for _, p := range t.Then[:i] {
			if o.Key == p.Key {
				return fmt.Errorf("%w: duplicate operation on the key %q", ErrMalformed, o.Key)
			}
		}
	}
	return nil
}

func validateKey(key string) error {
	switch {
	case key == "":
		return errors.New("the key is empty")
	case key[0] == '/':
		return fmt.Errorf("the key %q begins with '/'; keys are relative to the prefix", key)
	}
	return nil
}

// Check returns an error that wraps ErrMalformed if t is invalid, or ErrTooLarge if t exceeds l.
func (l Limits) Check(t Txn) error {
	if err := t.Validate(); err != nil {
		return err
	}
	if n := len(t.If) + len(t.Then); l.MaxOps > 0 && n > l.MaxOps {
		return fmt.Errorf("%w: %d conditions and operations, the limit is %d", ErrTooLarge, n, l.MaxOps)
	}
	for _, o := range t.Then {
		if l.MaxValue > 0 && len(o.Value) > l.MaxValue {
			return fmt.Errorf("%w: the value of %q has %d bytes, the limit is %d", ErrTooLarge, o.Key, len(o.Value),
				l.MaxValue)
		}
	}
	return nil
}
