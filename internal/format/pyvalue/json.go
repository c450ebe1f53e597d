package pyvalue

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// DecodeJSONUseNumber decodes a single JSON value with encoding/json. A number in an interface value becomes a
// json.Number, so that it stays exact. Python's extensions, such as NaN, are errors.
func DecodeJSONUseNumber[T any](value []byte) (v T, err error) {
	d := json.NewDecoder(bytes.NewReader(value))
	d.UseNumber()
	if err = d.Decode(&v); err == nil && d.More() {
		err = errors.New("more than one JSON value")
	}
	return v, err
}

// ParseJSONObject is like [DecodeJSONUseNumber] for an object. A null is an error.
func ParseJSONObject(value []byte) (map[string]any, error) {
	m, err := DecodeJSONUseNumber[map[string]any](value)
	if err == nil && m == nil {
		err = errors.New("the value is null")
	}
	if err != nil {
		return nil, fmt.Errorf("not a JSON object: %w", err)
	}
	return m, nil
}

// EncodeJSON is like json.Marshal, but does not escape the characters that are special in HTML.
func EncodeJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}
