package userfile

import (
	"bytes"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"strings"
)

// CheckJSON checks the syntax and limits of a single JSON value in text, which must already have
// been converted by Text. Like Consul and Docker, it tolerates invalid UTF-8 and duplicate keys. It
// returns the duplicates; encoding/json uses the last value of such a key.
func CheckJSON(text []byte) (repeated []Key, err error) {
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, errors.New("the file is empty: expected JSON")
	}

	// The library would stop at the first duplicate, and its only limit is a depth of 10,000.
	dec := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	size := Nesting{values: -len(text) / 8} // a large export has more values than any configuration
	var seen [maxDepth + 2]map[string]bool  // the keys of the open object at each depth
	line, offset := 1, 0
	for {
		depth := dec.StackDepth()
		parent, index := dec.StackIndex(depth)
		token, err := dec.ReadToken()
		if err != nil {
			return nil, jsonError(text, err)
		}
		end := int(dec.InputOffset())
		line += bytes.Count(text[offset:end], []byte("\n"))
		offset = end

		switch {
		case dec.StackDepth() < depth: // a closing bracket
		case parent == '{' && index%2 == 0:
			if index == 0 {
				seen[depth] = map[string]bool{}
			}
			name := token.String()
			if seen[depth][name] {
				repeated = append(repeated, Key{line, pathOf(dec.StackPointer())})
			}
			seen[depth][name] = true
		default:
			if err := size.Add(line, depth); err != nil {
				return nil, err
			}
		}
		if dec.StackDepth() == 0 {
			break
		}
	}

	if rest := bytes.TrimLeft(text[offset:], " \t\r\n"); len(rest) > 0 {
		return nil, fmt.Errorf("line %d: unexpected data after the JSON value; merge it into the value or remove it", lineAt(text, len(text)-len(rest)))
	}
	return repeated, nil
}

// DecodeJSON decodes a single JSON value into v. Duplicate keys, trailing data and invalid UTF-8 are
// errors. It returns the first key for which v has no field, or nil, so that the caller can warn
// about the key or reject it.
func DecodeJSON(data []byte, v any) (unknown *Key, err error) {
	text, err := Text(data)
	if err != nil {
		return nil, err
	}
	if _, err := CheckJSON(text); err != nil {
		return nil, err
	}

	// Consul ignores the case of keys, and line breaks in base64.
	likeConsul := json.JoinOptions(json.MatchCaseInsensitiveNames(true), jsonv1.MatchCaseSensitiveDelimiter(true), jsonv1.ParseBytesWithLooseRFC4648(true))
	err = json.Unmarshal(text, v, likeConsul, json.RejectUnknownMembers(true))
	if e, ok := errors.AsType[*json.SemanticError](err); ok && errors.Is(e, json.ErrUnknownName) {
		unknown = new(jsonKey(text, e.ByteOffset, e.JSONPointer))
		err = json.Unmarshal(text, v, likeConsul)
	}
	if err != nil {
		return nil, jsonError(text, err)
	}
	return unknown, nil
}

// jsonError rewords an error of the library, which has no line, and can contain a value.
func jsonError(text []byte, err error) error {
	if e, ok := errors.AsType[*json.SemanticError](err); ok && e.GoType != nil {
		return jsonKey(text, e.ByteOffset, e.JSONPointer).errorf("expected %s", Expected(e.GoType))
	}

	e, ok := errors.AsType[*jsontext.SyntacticError](err)
	switch {
	case !ok:
		return err
	case errors.Is(e, io.ErrUnexpectedEOF):
		return fmt.Errorf("line %d: the JSON is truncated; a closing quote or bracket is missing", lineAt(text, len(text)-1))
	case errors.Is(e, jsontext.ErrDuplicateName):
		return jsonKey(text, e.ByteOffset, e.JSONPointer).errorf("%w", errRepeated)
	}
	return fmt.Errorf("line %d: %w (JSON needs UTF-8, straight double quotes and each backslash twice, and allows no comments or trailing commas)", lineAt(text, int(e.ByteOffset)), e.Err)
}

func jsonKey(text []byte, offset int64, p jsontext.Pointer) Key {
	return Key{lineAt(text, int(offset)), pathOf(p)}
}

// pathOf converts a pointer such as /services/2/port to services[2].port.
func pathOf(p jsontext.Pointer) (path string) {
	for token := range p.Tokens() {
		isIndex := token != "" && len(token) < 10 && strings.Trim(token, "0123456789") == ""
		if isIndex {
			path += "[" + token + "]"
		} else {
			path = below(path, token)
		}
	}
	return path
}
