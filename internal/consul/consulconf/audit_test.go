package consulconf

import (
	"slices"
	"strings"
	"testing"
)

func TestAuditPrefixesRequireAServer(t *testing.T) {
	args := []string{"-data-dir", "/d", "-bind", "127.0.0.1", "-audit-prefix", "shop/", "-audit-prefix", "a,b/"}
	if _, err := parse(t, args); err == nil || !strings.Contains(err.Error(), "requires server mode") {
		t.Errorf("a client agent gets the error %v, want one that requires server mode", err)
	}
	r, err := parse(t, append(args, "-server"))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := r.Config.Audit.Prefixes, []string{"shop/", "a,b/"}; !slices.Equal(got, want) {
		t.Errorf("the prefixes are %q, want %q", got, want)
	}
}
