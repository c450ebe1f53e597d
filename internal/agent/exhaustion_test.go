package agent

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestServerRefusal(t *testing.T) {
	require.NotEmpty(t, connectionRefusalReason(fmt.Errorf("identify: %w", sqlStateError("53300"))))
	require.Empty(t, connectionRefusalReason(sqlStateError("57P03")), "the leader is starting up")
	require.Empty(t, connectionRefusalReason(errors.New("connection refused")))
	require.Empty(t, connectionRefusalReason(nil))
}

type sqlStateError string

func (e sqlStateError) Error() string    { return "SQLSTATE " + string(e) }
func (e sqlStateError) SQLState() string { return string(e) }
