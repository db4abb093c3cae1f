package backupfile

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
)

// Name is the parsed name of a scheduled backup file. The names alone are enough to find the files
// needed to restore a point in time.
type Name struct {
	Kind    Kind
	Cluster uint64
	Index   uint64 // index of the newest entry
	From    uint64 // KindLog only: index that precedes the first entry
	Time    time.Time

	// Earlier releases wrote names without the following fields.
	History backuptypes.History
	Keys    uint32 // see KeysTag
	Bytes   uint64 // KindLog only: file size
}

const nameTime = "20060102T150405.000Z"

// String returns the name. Names sort by cluster, then by index.
func (n Name) String() string {
	text := NamePrefix(n.Cluster, n.Index)
	if n.Kind == KindLog {
		text += fmt.Sprintf("-%016x", n.From)
	}
	text += "-" + n.Time.UTC().Format(nameTime)
	if n.History != 0 {
		text += fmt.Sprintf("-%s-%08x", n.History, n.Keys)
		if n.Kind == KindLog {
			text += fmt.Sprintf("-%d", n.Bytes)
		}
	}
	return text + "." + string(n.Kind) + ".age"
}

// NamePrefix returns the name prefix of the cluster's files that end at index.
func NamePrefix(cluster, index uint64) string { return fmt.Sprintf("%016x-%016x", cluster, index) }

var nameForm = regexp.MustCompile(`^([0-9a-f]{16})-([0-9a-f]{16})(?:-([0-9a-f]{16}))?-([0-9]{8}T[0-9]{6}\.[0-9]{3}Z)` +
	`(?:-([0-9a-f]{14})-([0-9a-f]{8})(?:-([0-9]{1,18}))?)?\.(state|log)\.age$`)

// ParseName parses a file name. It returns false unless text is exactly what String would produce.
func ParseName(text string) (Name, bool) {
	m := nameForm.FindStringSubmatch(text)
	if m == nil {
		return Name{}, false
	}
	number := func(text string, base int) uint64 {
		v, _ := strconv.ParseUint(text, base, 64) // the pattern rules out overflow; a missing number yields 0
		return v
	}
	at, err := time.Parse(nameTime, m[4])
	n := Name{
		Kind: Kind(m[8]), Cluster: number(m[1], 16), Index: number(m[2], 16), From: number(m[3], 16), Time: at,
		History: backuptypes.History(number(m[5], 16)), Keys: uint32(number(m[6], 16)), Bytes: number(m[7], 10),
	}
	return n, err == nil && n.String() == text
}

// KeysTag returns a tag for the set of keys that decrypt a file, given the ID of the recovery code
// and the recipients. Files with the same tag can be restored with the same key.
func KeysTag(code string, recipients []string) uint32 {
	sum := sha256.Sum256([]byte(code + "\n" + strings.Join(slices.Sorted(slices.Values(recipients)), "\n")))
	return binary.BigEndian.Uint32(sum[:])
}
