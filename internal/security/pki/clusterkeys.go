package pki

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

const clusterKeyPurpose = "cluster key"

// transitionKeysPath returns the path of a file that exists only while the CA is replaced. It holds the cluster keys of the
// old and the new CA in hexadecimal, one per line, because members switch one at a time and must open each other's values.
func (d Dir) transitionKeysPath() string { return filepath.Join(string(d), "transition.keys") }

// ClusterKeys returns the keys of the cluster's protected settings. The first is derived from the member's CA. Others follow
// from [Dir.TrustNewCA] until [Dir.DistrustOldCAs]. The error matches fs.ErrNotExist on a witness.
func (d Dir) ClusterKeys() ([][]byte, error) {
	ca, err := d.LoadAuthority()
	if err != nil {
		return nil, err
	}
	own, err := ca.DeriveKey(clusterKeyPurpose)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(d.transitionKeysPath())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	keys := [][]byte{own}
	for line := range bytes.FieldsSeq(text) {
		key, err := hex.AppendDecode(nil, line)
		if err != nil {
			return nil, fmt.Errorf("%s is damaged", d.transitionKeysPath())
		}
		if !slices.ContainsFunc(keys, func(known []byte) bool { return bytes.Equal(known, key) }) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// saveTransitionKeys saves the member's cluster keys together with that of the new CA.
func (d Dir) saveTransitionKeys(r CAReplacement) error {
	if r.CAKey == "" {
		return nil // A witness has no cluster keys.
	}
	keys, err := d.ClusterKeys()
	if err != nil {
		return err
	}
	ca, err := ParseAuthority([]byte(r.CACert), []byte(r.CAKey))
	if err != nil {
		return err
	}
	next, err := ca.DeriveKey(clusterKeyPurpose)
	if err != nil {
		return err
	}
	var text []byte
	for _, key := range append(keys, next) {
		text = fmt.Appendf(text, "%x\n", key)
	}
	return d.write(d.transitionKeysPath(), text)
}
