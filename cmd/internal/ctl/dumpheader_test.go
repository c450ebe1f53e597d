package ctl

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

func TestWarningsOfDumpHeader(t *testing.T) {
	const script = `\set ON_ERROR_STOP on
-- This script does not restore the following foreign keys of other tables:
--   ALTER TABLE public.items ADD CONSTRAINT fk FOREIGN KEY (o) REFERENCES public.orders(id);
-- This script does not restore the following views:
--   public.a
--   public.b
BEGIN;
-- PostgreSQL database dump
`
	var header dumpHeader
	_, err := io.Copy(&header, iotest.OneByteReader(strings.NewReader(script)))
	require.NoError(t, err)
	require.Equal(t, []string{
		"the dump does not restore the following foreign keys of other tables:\n" +
			"  ALTER TABLE public.items ADD CONSTRAINT fk FOREIGN KEY (o) REFERENCES public.orders(id);",
		"the dump does not restore the following views:\n  public.a\n  public.b",
	}, header.warnings())
}
