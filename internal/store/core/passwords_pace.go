package core

import (
	"context"
	"crypto/subtle"
	"encoding/base64"
	"slices"
	"time"

	"golang.org/x/crypto/bcrypt"
	//lint:ignore SA1019 bcrypt is defined in terms of Blowfish.
	"golang.org/x/crypto/blowfish"

	"holdfast.dev/holdfast/internal/base/wait"
)

// The hashes of a flood pause for hashPause after every hashRounds, which take about 0.3 ms. Go
// would otherwise let a hash occupy its processor for 10 ms at a time.
const (
	hashRounds = 4
	hashPause  = 500 * time.Microsecond
)

// verify is like matches, but yields to other requests if the login belongs to a flood. It also
// returns the total length of its pauses.
func (p *passwords) verify(from loginSource, hash []byte, password string) (good bool, paused time.Duration) {
	if p.mayPause(from) && rulesOut(p.orDummy(hash), password, func() {
		if p.mayPause(from) {
			start := time.Now()
			wait.For(context.Background(), hashPause) // a client must not end the pauses by canceling
			paused += time.Since(start)
		}
	}) {
		return false, paused
	}
	return p.matches(hash, password), paused
}

// mayPause reports whether a login belongs to a flood, and only such logins are waiting.
func (p *passwords) mayPause(from loginSource) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, l := range p.lanes {
		if key.connection != "" && !p.floodsLocked(key, l.waiters) {
			return false
		}
	}
	logins := 1
	if l := p.lanes[from.connectionKey()]; l != nil {
		logins += l.waiters
	}
	return p.floodsLocked(from.connectionKey(), logins)
}

// floodsLocked reports whether a connection with that many pending logins is probably guessing: its
// client's last login failed, and the connection has sent many logins without success.
func (p *passwords) floodsLocked(connection failureKey, logins int) bool {
	client := p.failures[failureKey{client: connection.client}]
	return client.count > 0 && !client.recovered && p.failures[connection].count+logins > freeFailures
}

// rulesOut reports whether password certainly does not match a bcrypt hash. It calls pause after
// every hashRounds, which package bcrypt cannot do. Only that package ever accepts a password.
func rulesOut(hash []byte, password string, pause func()) bool {
	const saltStart, sumStart, length = 7, 29, 60 // "$2a$10$", salt, sum
	cost, err := bcrypt.Cost(hash)
	if err != nil || len(hash) != length || hash[2] == '$' {
		return false
	}
	encoding := base64.NewEncoding("./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789").WithPadding(base64.NoPadding)
	salt, err := encoding.AppendDecode(nil, hash[saltStart:sumStart])
	if err != nil || len(salt) != 16 {
		return false
	}
	key := append([]byte(password), 0)
	cipher, err := blowfish.NewSaltedCipher(key, salt)
	if err != nil {
		return false
	}
	for round := range uint64(1) << cost {
		if round%hashRounds == 0 {
			pause()
		}
		blowfish.ExpandKey(key, cipher)
		blowfish.ExpandKey(salt, cipher)
	}
	sum := []byte("OrpheanBeholderScryDoubt")
	for block := range slices.Chunk(sum, blowfish.BlockSize) {
		for range 64 {
			cipher.Encrypt(block, block)
		}
	}
	return subtle.ConstantTimeCompare(encoding.AppendEncode(nil, sum[:len(sum)-1]), hash[sumStart:]) == 0
}
