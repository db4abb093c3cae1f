package backupfile

import (
	"bytes"
	"compress/gzip"
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

// TestForeignFiles: whoever gives another file than a backup learns which one he has.
func TestForeignFiles(t *testing.T) {
	t.Parallel()
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	if _, err := w.Write([]byte("age-encryption.org/v1\n")); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		content string
		kind    error
		hint    string
	}{
		"gzip":            {zipped.String(), ErrNoBackup, "gunzip -c"},
		"etcd":            {strings.Repeat("\x00", 16) + "\xed\xda\x0c\xed\x02\x00", ErrNoBackup, "holdfast import etcd"},
		"something":       {"hello", ErrNoBackup, "does not start with the header"},
		"empty":           {"", ErrCorrupt, "empty"},
		"half its header": {"age-encryption.org/v1\n-> holdfast.dev/backup 1\nabc", ErrCorrupt, "header is truncated"},
	} {
		_, err := ReadInfo(strings.NewReader(test.content))
		if !errors.Is(err, test.kind) || !strings.Contains(fault.From(err).Hint, test.hint) {
			t.Errorf("%s: %v, %q", name, err, fault.From(err).Hint)
		}
	}
}
