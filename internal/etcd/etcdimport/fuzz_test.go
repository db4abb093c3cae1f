package etcdimport

import (
	"bytes"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzRows gives the rows of a database to what reads them.
func FuzzRows(f *testing.F) {
	for bucket, rows := range sample() {
		for _, r := range rows {
			f.Add(bucket, r[0], r[1])
		}
	}
	f.Add("members", []byte("1"), []byte(`{"id":1,"peerURLs":["http://a"]}`))
	f.Add("request", []byte{}, requestPut)
	f.Fuzz(func(t *testing.T, bucket string, key, value []byte) {
		fuzztest.Bounded(t, len(key)+len(value), func() { decodeRow(t, bucket, key, value) })
	})
}

func decodeRow(t *testing.T, bucket string, key, value []byte) {
	switch bucket {
	case "key":
		if v, err := decodeVersion(key, value); err == nil && v.ModRevision < 1 {
			t.Errorf("revision %d", v.ModRevision)
		}
	case "lease":
		if l, err := decodeLease(value); err == nil && (l.TTL < 1 || l.Remaining > l.TTL) {
			t.Errorf("%+v", l)
		}
	case "authUsers":
		decodeUser(value)
	case "authRoles":
		decodeRole(value)
	case "members":
		decodeMember(value)
	case "request":
		decodeRequest(value)
	case "meta", "auth":
		decodeNumber(value)
		countVoters(value)
	}
}

// FuzzLog gives a segment of a write-ahead log to what looks for the newest writes.
func FuzzLog(f *testing.F) {
	s := &segment{}
	s.record(recordChecksum, nil)
	s.record(recordSnapshot, varint(1, 3))
	s.entry(11, 0, requestPut)
	s.entry(12, 0, requestV2)
	f.Add(s.Bytes())
	f.Add(snapshotFile(3))
	f.Fuzz(func(t *testing.T, b []byte) {
		log := tail{applied: 10, base: 10}
		fuzztest.Bounded(t, len(b), func() {
			if err := log.readRecords(bytes.NewReader(b), int64(len(b))); err == nil && len(log.requests) > len(b) {
				t.Errorf("%d changes in %d bytes", len(log.requests), len(b))
			}
			log.members(decodeSnapshot(b), nil)
		})
	})
}
