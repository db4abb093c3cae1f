package securitycmd

import (
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/audit"
)

func TestAuditFileInUTF16NeedsAMark(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]error{
		"a\x00b\x00\n\x00":         userfile.ErrZeroByte,
		"\x00a\x00b\x00\n":         userfile.ErrZeroByte,
		"\xff\xfea\x00b\x00\n\x00": nil,
		"\x00\x00\x00ab\n":         nil,
	} {
		var got error
		_, err := addLines(strings.NewReader(file), "-", new(audit.Proof), func(_ int, err error) { got = err })
		if err != nil || !errors.Is(got, want) {
			t.Errorf("%q: got the refusal %v and the error %v; want the refusal %v", file, got, err, want)
		}
	}
}
