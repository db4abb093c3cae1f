package consulapi

import (
	"encoding/base64"
	"encoding/json"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// kvEntryBytes is the size of an encoded KV entry with small numbers, without its strings.
const kvEntryBytes = 128

// encodeKVEntries returns the same bytes as json.Marshal of the entries' kvEntry values. It avoids
// reflection and a copy, because KV reads are the most frequent requests.
func encodeKVEntries(pairs []catalog.Pair) []byte {
	size := 0
	for i := range pairs {
		size += kvEntryBytes + len(pairs[i].Key) + len(pairs[i].Session) + base64.StdEncoding.EncodedLen(len(pairs[i].Value))
	}
	b := append(make([]byte, 0, size), '[')
	for i := range pairs {
		p := &pairs[i]
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendUint(append(b, `{"LockIndex":`...), p.LockIndex, 10)
		b = appendJSONString(append(b, `,"Key":`...), p.Key)
		b = strconv.AppendUint(append(b, `,"Flags":`...), p.Flags, 10)
		if len(p.Value) == 0 {
			b = append(b, `,"Value":null`...)
		} else {
			b = append(base64.StdEncoding.AppendEncode(append(b, `,"Value":"`...), p.Value), '"')
		}
		if p.Session != "" {
			b = appendJSONString(append(b, `,"Session":`...), p.Session)
		}
		b = strconv.AppendUint(append(b, `,"CreateIndex":`...), p.CreateIndex, 10)
		b = strconv.AppendUint(append(b, `,"ModifyIndex":`...), p.ModifyIndex, 10)
		b = append(b, '}')
	}
	return append(b, ']')
}

// appendJSONString appends s as a JSON string. It leaves all escaping to encoding/json.
func appendJSONString(b []byte, s string) []byte {
	if !strings.ContainsFunc(s, needsEscape) {
		return append(append(append(b, '"'), s...), '"')
	}
	quoted, _ := json.Marshal(s) // encoding a string never fails
	return append(b, quoted...)
}

func needsEscape(r rune) bool {
	return r < ' ' || r > '~' || r == '"' || r == '\\' || r == '<' || r == '>' || r == '&'
}
