package caimport

import (
	"errors"
	"testing"

	"github.com/youmark/pkcs8"
)

// claimedCost encrypts cheaply, but writes other parameters into the file.
type claimedCost struct {
	pkcs8.ScryptOpts
	claimed scryptParameters
}

func (c claimedCost) DeriveKey(password, salt []byte, size int) ([]byte, pkcs8.KDFParameters, error) {
	key, _, err := c.ScryptOpts.DeriveKey(password, salt, size)
	c.claimed.Salt = salt
	return key, c.claimed, err
}

func TestScryptCostIsLimited(t *testing.T) {
	t.Parallel()
	cheap := pkcs8.ScryptOpts{SaltSize: 8, CostParameter: 16, BlockSize: 8, ParallelizationParameter: 1}
	for _, c := range []struct {
		claimed scryptParameters
		want    error
	}{
		{scryptParameters{N: 16, R: 8, P: 1}, nil},
		{scryptParameters{N: 1 << 30, R: 8, P: 1}, errScryptCost},
		{scryptParameters{N: 16, R: 1 << 28, P: 1}, errScryptCost},
		{scryptParameters{N: 16, R: 8, P: 1 << 26}, errScryptCost},
		{scryptParameters{N: 2, R: 1 << 22, P: 1}, errScryptCost},
		{scryptParameters{N: 16, R: 0, P: 1}, errScryptCost},
	} {
		file := must(pkcs8.MarshalPrivateKey(newAuthority().Signer, []byte("x"), &pkcs8.Opts{Cipher: pkcs8.AES256CBC, KDFOpts: claimedCost{cheap, c.claimed}}))
		if _, _, err := openKey(file, func() (string, error) { return "x", nil }); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v, want %v", c.claimed, err, c.want)
		}
	}
}
