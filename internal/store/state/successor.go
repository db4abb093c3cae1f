package state

import (
	"fmt"
	"strconv"
	"strings"
)

const successorPrefix, successorSuffix = "https://replaced-by-", ".invalid:1"

// SuccessorURL returns the placeholder peer URL that a lost member has in the member list while it
// is being replaced. The URL is unreachable.
func SuccessorURL(successor uint64) string {
	return fmt.Sprintf("%s%016x%s", successorPrefix, successor, successorSuffix)
}

// Successor returns the ID encoded in a SuccessorURL among peerURLs. ok is false if peerURLs
// contains no SuccessorURL.
func Successor(peerURLs []string) (id uint64, ok bool) {
	for _, u := range peerURLs {
		hex, found := strings.CutPrefix(strings.TrimSuffix(u, successorSuffix), successorPrefix)
		if id, err := strconv.ParseUint(hex, 16, 64); found && err == nil {
			return id, true
		}
	}
	return 0, false
}
