package pkicmd

import (
	"bytes"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// TestCertsJSON: certificates that are printed one by one are the same text as a whole array.
func TestCertsJSON(t *testing.T) {
	t.Parallel()
	all := []pkitypes.IssuedInfo{{Serial: "1a", Names: []string{"a", "<b>"}, Subject: "/CN=x\ny"}, {Serial: "2b"}, {Serial: "3c", PEM: "-----\n"}}
	for n := range len(all) + 1 {
		var whole, single bytes.Buffer
		if err := cmdutil.PrintJSON(&whole, all[:n]); err != nil {
			t.Fatal(err)
		}
		p := newCertPrinter(&single, "json", false, false)
		for _, c := range all[:n] {
			if err := p.print("web", []pkitypes.IssuedInfo{c}); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.flush(); err != nil || single.String() != whole.String() {
			t.Errorf("%d certificates: %v\n%s\nwant\n%s", n, err, &single, &whole)
		}
	}
}
