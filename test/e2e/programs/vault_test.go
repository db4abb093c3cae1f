package programs

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

func transitProvider(t *testing.T) fixture.Provider {
	p, version := providertest.StartVault(t), 1
	return fixture.Provider{
		Location: p.Location(), Down: fixture.Toggle(p.Stop, p.Start), Slow: fixture.Toggle(p.Pause, p.Resume), Wrong: p.WrongKey,
		Rotate: func() func() {
			p.Rotate()
			version++
			return func() { p.MinDecryptionVersion(version) }
		},
	}
}

func TestVaultOutagesLoseNoData(t *testing.T) {
	t.Parallel()
	fixture.Require(t, "vault")
	fixture.SurvivesOutages(t, transitProvider(t))
}
