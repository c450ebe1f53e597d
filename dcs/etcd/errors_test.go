//make:ci

package etcd

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// For any gRPC code that does not come from etcd, a sent request has an unknown outcome and an unsent one has failed.
func TestClassifyGRPCCodes(t *testing.T) {
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
		err := status.Error(code, "from a proxy")
		want := hedged.Unknown
		if code == codes.Unimplemented {
			want = hedged.Misconfigured
		}
		if v, why := classifyError(err, true); v != want || errors.Is(why, dcs.ErrConflict) ||
			errors.Is(why, dcs.ErrSessionLost) {
			t.Errorf("%v, sent: verdict %d (%v), want %d", code, v, why, want)
		}
		want = hedged.Failed
		if code == codes.ResourceExhausted {
			want = hedged.Refused
		}
		if v, why := classifyError(err, false); v != want {
			t.Errorf("%v, not sent: verdict %d (%v), want %d", code, v, why, want)
		}
	}
}

// Every etcd error that is not listed as definite is an unknown outcome if the request was sent.
func TestClassifyEtcdErrors(t *testing.T) {
	definite := map[error]hedged.Verdict{
		rpctypes.ErrGRPCInvalidAuthToken: hedged.Failed, rpctypes.ErrGRPCAuthOldRevision: hedged.Failed,
		rpctypes.ErrGRPCRequestTooManyRequests: hedged.Failed, rpctypes.ErrGRPCNotCapable: hedged.Failed,
		rpctypes.ErrGRPCNotSupportedForLearner: hedged.Failed,

		rpctypes.ErrGRPCLeaseNotFound: hedged.Refused, rpctypes.ErrGRPCRequestTooLarge: hedged.Refused,
		rpctypes.ErrGRPCTooManyOps: hedged.Refused,
		rpctypes.ErrGRPCAuthFailed: hedged.Refused, rpctypes.ErrGRPCUserEmpty: hedged.Refused,
		rpctypes.ErrGRPCPermissionDenied: hedged.Refused,
		rpctypes.ErrGRPCNoSpace:          hedged.Refused, rpctypes.ErrGRPCEmptyKey: hedged.Refused,
		rpctypes.ErrGRPCDuplicateKey:     hedged.Refused,
		rpctypes.ErrGRPCLeaseTTLTooLarge: hedged.Refused, rpctypes.ErrGRPCLeaseExist: hedged.Refused,
		rpctypes.ErrGRPCCompacted:       hedged.Refused,
		rpctypes.ErrGRPCInvalidAuthMgmt: hedged.Refused,
	}
	for err, want := range definite {
		for _, form := range []error{err, rpctypes.Error(err), fmt.Errorf("wrapped: %w", rpctypes.Error(err))} {
			if v, why := classifyError(form, true); v != want {
				t.Errorf("%v: verdict %d (%v), want %d", form, v, why, want)
			}
		}
	}
	for _, err := range []error{
		rpctypes.ErrGRPCNoLeader, rpctypes.ErrGRPCLeaderChanged, rpctypes.ErrGRPCStopped, rpctypes.ErrGRPCTimeout,
		rpctypes.ErrGRPCTimeoutDueToLeaderFail, rpctypes.ErrGRPCTimeoutDueToConnectionLost,
		rpctypes.ErrGRPCTimeoutWaitAppliedIndex,
		rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCCorrupt, rpctypes.ErrGRPCCanceled, rpctypes.ErrGRPCDeadlineExceeded,
	} {
		for _, form := range []error{err, rpctypes.Error(err)} {
			if v, why := classifyError(form, true); v != hedged.Unknown {
				t.Errorf("%v, sent: verdict %d (%v), want unknown", form, v, why)
			}
		}
		if v, why := classifyError(err, false); v != hedged.Failed {
			t.Errorf("%v, not sent: verdict %d (%v), want failed", err, v, why)
		}
	}
}

func TestClassifyKinds(t *testing.T) {
	for _, c := range []struct {
		err  error
		kind error
	}{
		{rpctypes.ErrGRPCLeaseNotFound, dcs.ErrSessionLost},
		{rpctypes.ErrGRPCRequestTooLarge, dcs.ErrTooLarge},
		{rpctypes.ErrGRPCTooManyOps, dcs.ErrTooLarge},
		{dcs.ErrConflict, dcs.ErrConflict},
		{dcs.ErrClosed, dcs.ErrClosed},
		{context.Canceled, context.Canceled},
	} {
		if _, why := classifyError(c.err, true); !errors.Is(why, c.kind) {
			t.Errorf("%v becomes %v, which is not of the kind %v", c.err, why, c.kind)
		}
	}
	// Missing permissions do not mean that the session is lost (hazard C11).
	for _, err := range []error{rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCInvalidAuthToken,
		rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCAuthFailed} {
		if _, why := classifyError(err, true); errors.Is(why, dcs.ErrSessionLost) {
			t.Errorf("%v becomes %v", err, why)
		}
	}
	// An error from a proxy is not a rejection.
	for _, text := range []string{"etcdserver: requested lease not found, said the proxy", "lease not found"} {
		if v, _ := classifyError(status.Error(codes.NotFound, text), true); v != hedged.Unknown {
			t.Errorf("%q: verdict %d, want unknown", text, v)
		}
	}
}

func TestExplainDialError(t *testing.T) {
	for _, c := range []struct {
		text, want string
		setting    bool
	}{
		{`connection error: desc = "transport: Error while dialing: dial tcp 127.0.0.1:1: connect: connection refused"`,
			"dial tcp 127.0.0.1:1: connect: connection refused", false},
		{`connection error: desc = "transport: authentication handshake failed: tls: failed to verify certificate: x509: certificate signed by unknown authority"`,
			"the server's certificate is signed by an untrusted authority; check cacert (tls: failed to verify certificate: x509: certificate signed by unknown authority)", true},
		{`connection error: desc = "error reading server preface: remote error: tls: certificate required"`,
			"the server requires a client certificate; set cert and key (error reading server preface: remote error: tls: certificate required)", true},
		{`something "else"`, `something "else"`, false},
	} {
		why, setting := explainDialError(status.Error(codes.Unavailable, c.text))
		if why.Error() != c.want || setting != c.setting {
			t.Errorf("%s\nbecomes  %s (a setting: %v)\nwant     %s (%v)", c.text, why, setting, c.want, c.setting)
		}
	}
}

func TestKnownBugs(t *testing.T) {
	for version, want := range map[string]int{
		"3.3.27": 3, "2.3.8": 3, "3.4.0": 3, "3.4.30": 3, "3.4.31": 2, "3.4.38": 1, "3.4.41": 1, "3.4.42": 0,
		"3.5.12": 3, "3.5.13": 2, "3.5.23": 1, "3.5.27": 1, "3.5.28": 0, "3.6.0": 2, "3.6.4": 2, "3.6.5": 1, "3.6.9": 0,
		"3.6.16": 0, "3.7.0": 0, "3.6.0-rc.1": 2, "4.0.0": 0, "": 0, "x": 0, "3.6": 0,
	} {
		if got := knownBugs(version); len(got) != want {
			t.Errorf("etcd %q: %d bugs (%q), want %d", version, len(got), got, want)
		}
	}
}

func TestSessionID(t *testing.T) {
	for _, lease := range []int64{1, 7587881234567890123, 1 << 62} {
		id := sessionID(lease)
		if len(id) != 16 {
			t.Errorf("the ID %q of %d does not have 16 digits", id, lease)
		}
		if got, err := leaseID(id); err != nil || int64(got) != lease {
			t.Errorf("%q is lease %d (%v), want %d", id, got, err, lease)
		}
	}
	for _, id := range []string{"", "0", "0000000000000000", "xyz", "00000000000000001", "zzzzzzzzzzzzzzzz"} {
		if got, err := leaseID(id); err == nil {
			t.Errorf("%q was parsed as lease %d", id, got)
		}
	}
}
