package backupfile

import (
	"crypto/ed25519"
	"errors"
	"testing"
)

func TestSuccession(t *testing.T) {
	t.Parallel()
	var public [4]ed25519.PublicKey
	var private [4]ed25519.PrivateKey
	for i := range public {
		private[i] = ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), byte(i)))
		public[i] = private[i].Public().(ed25519.PublicKey)
	}
	good := Succession{}.Add(private[0], public[1]).Add(private[1], public[2])
	for name, c := range map[string]struct {
		s            Succession
		known, named int
		successors   bool
		want         error
	}{
		"two steps":                        {good, 0, 2, true, nil},
		"one step":                         {good, 1, 2, true, nil},
		"not asked for":                    {good, 0, 2, false, errForeign},
		"backwards":                        {good[:1], 2, 1, true, errForeign},
		"a stranger with the list":         {good, 0, 3, true, errForeign},
		"a stranger names itself":          {good.Add(private[3], public[3]), 0, 3, true, errForeign},
		"a former signer names a stranger": {good.Add(private[0], public[3]), 1, 3, true, errForeign},
		"a gap":                            {good[1:], 0, 2, true, errForeign},
		"a short key":                      {Succession{}.Add(private[0], public[1][:5]).Add(private[1], public[2]), 0, 2, true, errForeign},
	} {
		o := opener{keys: Keys{Signer: public[c.known], Successors: c.successors}, header: header{Info: Info{Signer: public[c.named], Succession: c.s}}}
		if err := o.checkSigner(); !errors.Is(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
