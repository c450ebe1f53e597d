package osproc

import "bytes"

// LineWriter splits a program's output into lines. It discards the beginning of a line that outgrows its buffer of 64 kB.
type LineWriter struct {
	Terminators string       // each of these characters ends a line
	OnLine      func(string) // called with each complete line
	partialLine []byte
}

// Write implements io.Writer. It never fails.
func (w *LineWriter) Write(p []byte) (int, error) {
	w.partialLine = append(w.partialLine, p...)
	for {
		i := bytes.IndexAny(w.partialLine, w.Terminators)
		if i < 0 {
			break
		}
		w.OnLine(string(w.partialLine[:i]))
		w.partialLine = w.partialLine[i+1:]
	}
	if len(w.partialLine) > 64<<10 {
		w.partialLine = nil
	}
	return len(p), nil
}
