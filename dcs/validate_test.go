package dcs_test

import (
	"errors"
	"testing"

	"github.com/pgregent/pgregent/dcs"
)

func TestTxnValidate(t *testing.T) {
	put := func(keys ...string) (ops []dcs.Op) {
		for _, k := range keys {
			ops = append(ops, dcs.Put(k, nil))
		}
		return ops
	}
	for name, txn := range map[string]dcs.Txn{
		"empty key":                {Then: put("")},
		"absolute key":             {Then: put("/a")},
		"same key twice":           {Then: put("a", "b", "a")},
		"empty key in If":          {If: []dcs.Cond{{}}},
		"absolute key in If":       {If: []dcs.Cond{{Key: "/a"}}},
		"same key twice in If":     {If: []dcs.Cond{{Key: "a"}, {Key: "a", Version: 2}}},
		"delete with a value":      {Then: []dcs.Op{{Key: "a", Delete: true, Value: []byte("x")}}},
		"delete bound to sessions": {Then: []dcs.Op{{Key: "a", Delete: true, Session: "x"}}},
	} {
		if err := txn.Validate(); !errors.Is(err, dcs.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	good := dcs.Txn{If: []dcs.Cond{{Key: "a"}, {Key: "b"}}, Then: append(put("a", "b/c"), dcs.Delete("d"))}
	for _, txn := range []dcs.Txn{{}, good} {
		if err := txn.Validate(); err != nil {
			t.Error(err)
		}
	}
}

func TestLimitsCheck(t *testing.T) {
	l := dcs.Limits{MaxValue: 3, MaxOps: 2}
	two := dcs.Txn{If: []dcs.Cond{{Key: "a"}}, Then: []dcs.Op{dcs.Put("a", []byte("abc"))}}
	if err := l.Check(two); err != nil {
		t.Error(err)
	}
	long := dcs.Txn{Then: []dcs.Op{dcs.Put("a", []byte("abcd"))}}
	three := dcs.Txn{If: []dcs.Cond{{Key: "a"}, {Key: "b"}}, Then: two.Then}
	for _, txn := range []dcs.Txn{long, three} {
		if err := l.Check(txn); !errors.Is(err, dcs.ErrTooLarge) {
			t.Error(err)
		}
		if err := (dcs.Limits{}).Check(txn); err != nil {
			t.Errorf("without limits: %v", err)
		}
	}
}
