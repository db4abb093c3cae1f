// Package uuid generates and checks the random identifiers of the Consul API, such as node IDs,
// session IDs and ACL tokens. The caller supplies the source of randomness, which must be
// cryptographically secure if the identifier is a secret.
package uuid

import (
	"fmt"
	"io"
	"regexp"
)

var syntax = regexp.MustCompile(`^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$`)

// Valid reports whether s is the text of a UUID of any version, in any letter case.
func Valid(s string) bool { return syntax.MatchString(s) }

// New reads 16 bytes from random and returns them as the text of a version 4 UUID.
func New(random io.Reader) (string, error) {
	var b [16]byte
	if _, err := io.ReadFull(random, b[:]); err != nil {
		return "", fmt.Errorf("generating a UUID: %w", err)
	}
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:]), nil
}
