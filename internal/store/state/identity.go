package state

import (
	"crypto/sha1"
	"encoding/binary"
	"slices"
	"strconv"
)

// MemberID derives the ID of an initial cluster member as etcd does: from the first bytes of the
// SHA-1 hash of its sorted peer URLs and the cluster token. The ID identifies a member but does not
// authenticate it.
func MemberID(peerURLs []string, token string) uint64 { return memberID(peerURLs, token, "") }

// MemberIDAt derives the ID of a member that is added to a running cluster at the given Unix time.
func MemberIDAt(peerURLs []string, token string, unixSeconds int64) uint64 {
	return memberID(peerURLs, token, strconv.FormatInt(unixSeconds, 10))
}

func memberID(peerURLs []string, token, suffix string) uint64 {
	h := sha1.New()
	for _, url := range slices.Sorted(slices.Values(peerURLs)) {
		h.Write([]byte(url))
	}
	h.Write([]byte(token + suffix))
	return nonZero(h.Sum(nil))
}

// ClusterID derives the ID of a cluster from the IDs of its initial members, as etcd does.
func ClusterID(members []uint64) uint64 {
	var b []byte
	for _, id := range slices.Sorted(slices.Values(members)) {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	sum := sha1.Sum(b)
	return nonZero(sum[:])
}

// nonZero converts a hash to an ID. Because ID 0 means "no member", a hash of 0 is mapped to 1.
func nonZero(sum []byte) uint64 {
	return max(binary.BigEndian.Uint64(sum), 1)
}
