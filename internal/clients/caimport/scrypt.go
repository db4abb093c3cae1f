package caimport

import (
	"errors"
	"sync"

	"github.com/youmark/pkcs8"
	"golang.org/x/crypto/scrypt"
)

var errScryptCost = errors.New("the key's scrypt parameters are corrupt or exceed the limit of 1 GiB; export the key again with PBKDF2 from the program that encrypted it")

// limitScrypt keeps package pkcs8 from allocating as much memory as a file requests.
var limitScrypt = sync.OnceFunc(func() {
	pkcs8.RegisterKDF(pkcs8.ScryptOpts{}.OID(), func() pkcs8.KDFParameters { return new(scryptParameters) })
})

// scryptParameters is defined in RFC 7914, section 7.1.
type scryptParameters struct {
	Salt    []byte
	N, R, P int
}

// DeriveKey implements pkcs8.KDFParameters.
func (s scryptParameters) DeriveKey(password []byte, size int) ([]byte, error) {
	const maxBlocks = 1 << 30 / 128
	const maxMixed = 1 << 15 // scrypt needs R*(P+2) blocks in addition to its table
	if s.R < 1 || s.P < 1 || s.R > maxMixed/s.P || s.N > maxBlocks/s.R/s.P {
		return nil, errScryptCost
	}
	return scrypt.Key(password, s.Salt, s.N, s.R, s.P, size)
}
