package kubernetes

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// txnLogAnnotation is the name of pgregent's own annotation. On the object that holds the leader key, its value is the
// transaction log. On the cluster's other objects it is the number of the last transaction written to them, and on a
// Pod it is the txnLogEntry of the member's key.
const txnLogAnnotation = "pgregent"

// entryAnnotation returns the name of the annotation that holds the txnLogEntry of a key in one of the other objects. The
// entry is next to the value, because every member receives the transaction log with each lease renewal.
func entryAnnotation(key string) string { return txnLogAnnotation + "/" + key }

// txnLog holds what Patroni's annotations cannot express: the versions and sessions of the leader object's keys, keys
// without an annotation of their own, and pending writes to the other objects. Every transaction writes it, which
// serializes them.
type txnLog struct {
	// Last is the number of the last transaction, and the version of the keys that it put. Numbering starts at the
	// current time in microseconds, so that no number is reused if the object with the log is deleted and recreated.
	Last uint64 `json:"last"`

	Keys map[string]txnLogEntry `json:"-"`

	// Ahead holds the annotation changes that transaction At committed for other objects. They are in effect whether or
	// not they have been written there. An object has them once its lastAppliedTxn is At or higher.
	Ahead map[string]map[string]*string `json:"ahead,omitempty"`
	At    uint64                        `json:"at,omitempty"`

	// HolderPod is the podIdentity of the leader that wrote the lease record, or empty if another client wrote it. Unlike
	// the leader key, it outlasts the leader's session.
	HolderPod string `json:"pod,omitempty"`

	// Kind, on a Pod, is the kind of object in which this member stores the cluster's other keys.
	Kind string `json:"kind,omitempty"`
}

// txnLogEntry is one key in the log. Every member receives the log with each change, so it is encoded compactly as a
// list: Last minus Version, followed by the other fields that are set.
type txnLogEntry struct {
	Version uint64

	// Sum is the checksum of the key's annotations, or 0 if it has none. A mismatch means that another program has
	// written them since, which voids the entry.
	Sum uint32

	Session string

	// Value is set if the annotations do not reproduce the value exactly.
	Value *[]byte
}

// encode encodes the entry for a log whose last transaction is last.
func (e txnLogEntry) encode(last uint64) []any {
	all := []any{last - e.Version, e.Sum, e.Session, e.Value}
	switch {
	case e.Value != nil:
		return all
	case e.Session != "":
		return all[:3]
	}
	return all[:2]
}

// decode is the inverse of encode.
func (e *txnLogEntry) decode(last uint64, list []json.RawMessage) error {
	for i, into := range []any{&e.Version, &e.Sum, &e.Session, &e.Value} {
		if i < len(list) {
			if err := json.Unmarshal(list[i], into); err != nil {
				return err
			}
		}
	}
	e.Version = last - e.Version
	return nil
}

// compressThreshold is the size from which the log is compressed. It normally has a few hundred bytes and stays
// readable.
const compressThreshold = 8 << 10

// encode returns the log as an annotation value.
func (b txnLog) encode() string {
	lists := make(map[string][]any, len(b.Keys))
	for key, e := range b.Keys {
		lists[key] = e.encode(b.Last)
	}
	text, _ := json.Marshal(struct { // cannot fail
		txnLog
		Keys map[string][]any `json:"keys,omitempty"`
	}{b, lists})
	if len(text) < compressThreshold {
		return string(text)
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = w.Write(text) // writing to memory cannot fail
	_ = w.Close()
	return base64.StdEncoding.EncodeToString(packed.Bytes())
}

// decodeTxnLog parses a log. Empty text is an empty log.
func decodeTxnLog(text string) (b txnLog, err error) {
	if text == "" {
		return b, nil
	}
	if !strings.HasPrefix(text, "{") {
		r, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(text)))
		if err != nil {
			return b, fmt.Errorf("decode annotation %s: %w", txnLogAnnotation, err)
		}
		plain, err := io.ReadAll(r)
		if err != nil {
			return b, fmt.Errorf("decode annotation %s: %w", txnLogAnnotation, err)
		}
		text = string(plain)
	}
	var written struct {
		txnLog
		Keys map[string][]json.RawMessage `json:"keys"`
	}
	err = json.Unmarshal([]byte(text), &written)
	b = written.txnLog
	b.Keys = make(map[string]txnLogEntry, len(written.Keys))
	for key, list := range written.Keys {
		var e txnLogEntry
		err = errors.Join(err, e.decode(b.Last, list))
		b.Keys[key] = e
	}
	if err != nil {
		return b, fmt.Errorf("decode annotation %s: %w", txnLogAnnotation, err)
	}
	return b, nil
}

// foldChecksum reduces a checksum to the 32 bits of an entry.
func foldChecksum(sum uint64) uint32 { return uint32(sum ^ sum>>32) }

// nextTxnNumber returns the number of the next transaction.
func (b txnLog) nextTxnNumber() uint64 {
	if b.Last == 0 {
		return uint64(time.Now().UnixMicro())
	}
	return b.Last + 1
}

// externalWriteVersion derives a version from the checksum of a value that another program wrote. It cannot collide with
// transaction numbers, which count microseconds and fit in 52 bits for a century.
func externalWriteVersion(sum uint64) uint64 { return 1<<52 | sum>>12 }

// lastAppliedTxn returns the last transaction whose pending writes the object has received.
func lastAppliedTxn(o object) uint64 {
	n, _ := strconv.ParseUint(o.Metadata.Annotations[txnLogAnnotation], 10, 64)
	return n
}
