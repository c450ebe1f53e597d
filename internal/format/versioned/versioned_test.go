package versioned_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/format/versioned"
)

var format = versioned.Format{Name: "state.json", Version: 2}

type state struct {
	Epoch int `json:"epoch,omitempty"`
}

func TestRoundTrip(t *testing.T) {
	for want, value := range map[string]state{`{"format":2}`: {}, `{"format":2,"epoch":7}`: {Epoch: 7}} {
		encoded, err := format.Marshal(value)
		require.NoError(t, err)
		require.Equal(t, want, string(encoded))
		var decoded state
		require.NoError(t, format.Unmarshal(encoded, &decoded))
		require.Equal(t, value, decoded)
	}
	_, err := format.Marshal([]int{1})
	require.Error(t, err)
}

func TestOtherVersionsAreRefused(t *testing.T) {
	for _, text := range []string{
		`{"format":3,"epoch":7}`, `{"epoch":7,"format":1}`, `{"format":20}`, `{"format":"2.1"}`, `{"epoch":7}`,
		`{"format":3,"epoch":{"number":7}}`, // A field that has changed its type is no damage.
	} {
		var decoded state
		require.ErrorIs(t, format.Unmarshal([]byte(text), &decoded), versioned.ErrUnsupported, text)
		require.Zero(t, decoded, text)
	}
	require.EqualError(t, format.Check([]byte(`{"format":3}`)),
		"state.json has format version 3, but this release of pgregent supports only version 2; install the release that wrote it")
}

func TestDamageIsNotAnotherVersion(t *testing.T) {
	for _, text := range []string{"", "nonsense", "[]", `{"format":3`, `{"format":2,"epoch":"x"}`} {
		require.NoError(t, format.Check([]byte(text)), text)
		err := format.Unmarshal([]byte(text), new(state))
		require.Error(t, err, text)
		require.NotErrorIs(t, err, versioned.ErrUnsupported, text)
	}
}
