package pki

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnreadableBindingIsNoMismatch(t *testing.T) {
	d := Dir(t.TempDir())
	require.ErrorIs(t, d.CheckBinding("pg1", "/data"), ErrBindingMismatch)
	require.NoError(t, os.Mkdir(d.bindingFile(), 0o700))
	err := d.CheckBinding("pg1", "/data")
	require.Error(t, err)
	require.NotErrorIs(t, err, ErrBindingMismatch)
}
