package bootstrap

import (
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestCertificateCoversBothSidesOfNAT(t *testing.T) {
	t.Parallel()
	c := config.Server()
	c.Name, c.Advertise.Host = "one", "192.0.2.1"
	c.Listen.Client = config.URLs{{Scheme: "https", Host: "10.0.0.1:2379"}}
	want := []string{"10.0.0.1", "127.0.0.1", "::1", "localhost", "192.0.2.1", "one"}
	if got := Hosts(c); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
