package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"
)

// jsonReport is the output of -json.
type jsonReport struct {
	Date       string   `json:"date"`
	Machine    string   `json:"machine"`
	PostgreSQL string   `json:"postgresql"` // bin directory
	Load       float64  `json:"load_before"`
	Command    []string `json:"command"`
	Failures   []string `json:"failures,omitempty"`

	// The production shape.
	Scale      int                 `json:"scale,omitempty"`
	Contenders []*contenderResults `json:"contenders,omitempty"`
	Targets    []verdict           `json:"targets,omitempty"`

	// The empty database.
	Daemon string `json:"daemon,omitempty"`
	*results

	Traces map[string][]logEvent `json:"traces,omitempty"`
}

// writeJSON completes the report and replaces the contents of the file of -json, if there is one.
func (b *bench) writeJSON(doc jsonReport) error {
	if b.jsonOutput == nil {
		return nil
	}
	doc.Date = b.began.Format(time.DateOnly)
	doc.Machine = describeMachine(runtime.NumCPU())
	doc.PostgreSQL = b.pgBinDir
	doc.Load = b.loadBefore
	doc.Command = os.Args[1:]
	doc.Failures = b.failures
	doc.Traces = b.traced
	text, err := json.MarshalIndent(doc, "", " ")
	if err != nil {
		return err
	}
	_, err = b.jsonOutput.WriteAt(text, 0)
	return errors.Join(err, b.jsonOutput.Truncate(int64(len(text))))
}

func (b *bench) printHeading(subject string) {
	fmt.Printf("\n%s: %s, %s; load average before: %.2f, took %v\n\n", subject, describeMachine(runtime.NumCPU()),
		b.began.Format(time.DateOnly), b.loadBefore, time.Since(b.began).Round(time.Second))
}

func readComparisonResults(name string) (*results, error) {
	if name == "" {
		return nil, nil
	}
	f, err := openFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r := &results{}
	if err := json.NewDecoder(f).Decode(&jsonReport{results: r}); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return r, nil
}
