package agent

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// UnmarshalJSON accepts a string in the syntax of time.ParseDuration, or a number of nanoseconds.
func (d *Duration) UnmarshalJSON(data []byte) error {
	var text string
	if err := json.Unmarshal(data, &text); err == nil {
		if text == "" || string(data) == "null" {
			*d = 0
			return nil
		}
		parsed, err := time.ParseDuration(text)
		if err != nil {
			return err
		}
		*d = Duration(parsed)
		return nil
	}
	var number float64
	if err := json.Unmarshal(data, &number); err != nil {
		return fmt.Errorf("invalid duration %s", data)
	}
	*d = Duration(number)
	return nil
}

// MarshalJSON writes the duration as a string.
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(d).String()) }

// text formats the duration for the catalog. A zero duration is the empty string.
func (d Duration) text() string {
	if d == 0 {
		return ""
	}
	return time.Duration(d).String()
}

// UnmarshalJSON parses a Consul service registration.
func (s *ServiceDefinition) UnmarshalJSON(data []byte) error {
	type plain ServiceDefinition
	return decodeStrict(data, (*plain)(s))
}

// UnmarshalJSON parses a Consul check registration from the API or a configuration file.
func (c *CheckDefinition) UnmarshalJSON(data []byte) error {
	type plain CheckDefinition
	return decodeStrict(data, (*plain)(c))
}

// decodeStrict decodes a JSON object into a pointer to a struct. Key matching ignores case and
// underscores. An unknown key produces the same error text as in encoding/json.
func decodeStrict(data []byte, into any) error {
	if string(bytes.TrimSpace(data)) == "null" {
		return nil
	}
	var given map[string]json.RawMessage
	if err := json.Unmarshal(data, &given); err != nil {
		return err
	}
	fields := map[string]string{}
	for f := range reflect.TypeOf(into).Elem().Fields() {
		fields[normalizeKey(f.Name)] = f.Name
	}
	named := make(map[string]json.RawMessage, len(given))
	for key, value := range given {
		name, ok := fields[normalizeKey(key)]
		if !ok {
			return fmt.Errorf("json: unknown field %q", key)
		}
		if _, twice := named[name]; twice {
			return fmt.Errorf("json: duplicate field %q", name)
		}
		named[name] = value
	}
	exact, err := json.Marshal(named)
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(exact))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

func normalizeKey(key string) string { return strings.ToLower(strings.ReplaceAll(key, "_", "")) }

// isZeroJSON reports whether a JSON value has no effect: null, false, 0, "", an empty array, or an
// object that contains only zero values. A nested object counts as zero only if nested is set,
// because {"SidecarService":{}} requests a sidecar.
func isZeroJSON(data json.RawMessage, nested bool) bool {
	if len(data) == 0 {
		return true
	}
	var v any
	return json.Unmarshal(data, &v) == nil && isZeroValue(v, true, nested)
}

func isZeroValue(v any, top, nested bool) bool {
	switch v := v.(type) {
	case map[string]any:
		for _, e := range v {
			if !isZeroValue(e, false, nested) {
				return false
			}
		}
		return top || nested
	case []any:
		return len(v) == 0
	case nil:
		return true
	default:
		return reflect.ValueOf(v).IsZero()
	}
}
