package consultypes

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"strings"
	"time"
)

// DecodeStrictly decodes exactly one JSON value without unknown fields.
func DecodeStrictly(data []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return err
	}
	if _, err := dec.Token(); err != io.EOF {
		return errors.New("unexpected data after the JSON value")
	}
	return nil
}

// TTL is written as text, and read from text or from a number of nanoseconds.
type TTL time.Duration

// MarshalJSON implements json.Marshaler.
func (d TTL) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(d).String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (d *TTL) UnmarshalJSON(data []byte) error {
	text := strings.Trim(string(data), `"`)
	if text == "" || text == "null" {
		return nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		*d = TTL(n)
		return nil
	}
	parsed, err := time.ParseDuration(text)
	if err != nil {
		return errors.New(`expected a duration such as "10m", or a number of nanoseconds`)
	}
	*d = TTL(parsed)
	return nil
}

// Period is a duration in the Autopilot configuration. Unlike a TTL, it rejects an empty string and
// a quoted number.
type Period time.Duration

// MarshalJSON implements json.Marshaler.
func (d Period) MarshalJSON() ([]byte, error) {
	return json.Marshal(time.Duration(d).String())
}

// UnmarshalJSON implements json.Unmarshaler.
func (d *Period) UnmarshalJSON(data []byte) error {
	if json.Unmarshal(data, (*time.Duration)(d)) == nil { // a number, or null
		return nil
	}
	var text string
	if json.Unmarshal(data, &text) == nil {
		if parsed, err := time.ParseDuration(text); err == nil {
			*d = Period(parsed)
			return nil
		}
	}
	return errors.New(`invalid duration: use a value such as "200ms"`)
}
