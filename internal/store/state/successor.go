package state

import (
	"fmt"
	"strconv"
	"strings"
)

const successorPrefix, successorSuffix = "https://replaced-by-", ".invalid:1"

// SuccessorURL is the address that a lost member has in the list while another one takes its place. Nobody is reached there.
func SuccessorURL(successor uint64) string {
	return fmt.Sprintf("%s%016x%s", successorPrefix, successor, successorSuffix)
}

// Successor returns the id in the SuccessorURL among a member's addresses; ok is false if there is none.
func Successor(peerURLs []string) (id uint64, ok bool) {
	for _, u := range peerURLs {
		hex, found := strings.CutPrefix(strings.TrimSuffix(u, successorSuffix), successorPrefix)
		if id, err := strconv.ParseUint(hex, 16, 64); found && err == nil {
			return id, true
		}
	}
	return 0, false
}
