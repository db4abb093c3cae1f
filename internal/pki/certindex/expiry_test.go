package certindex

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// BenchmarkIndexMemory reports the live heap of an index per certificate. Each host has a
// certificate and its renewal.
func BenchmarkIndexMemory(b *testing.B) {
	const n = 100_000
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	decode := func(_ policy.Certificate, kv *mvcc.KV) (Certificate, error) {
		i := kv.CreateRevision
		name, at := fmt.Sprintf("host-%06d.example.com", i/2), time.Unix(1e9+60*i, 0)
		c := Certificate{DN: "/CN=" + name, CommonName: name, Hosts: []string{name}, NotAfter: at, WarnFrom: at, Names: []byte(name)}
		if i%2 == 1 {
			c.Chain, c.Sequence = nameOf(i-1), Sequence{Issued: i}
		}
		return c, nil
	}
	space := caspace.Space{Core: onemember.Start(b), System: policy.NewSystem("test")}
	for b.Loop() {
		before := heap()
		x, err := newExpiryIndex(b.Context(), ExpiryOptions{Space: space, Decode: decode, MaxLive: 100})
		testkit.Check(b, err)
		for i := range int64(n) {
			testkit.Check(b, x.addIssued(&mvcc.KV{Key: []byte(caspace.IssuedRows + nameOf(i)), CreateRevision: i}))
		}
		_, err = x.advance(b.Context(), 0, n)
		testkit.Check(b, err)
		b.ReportMetric((heap()-before)/n, "B/certificate")
		runtime.KeepAlive(x)
	}
}

func nameOf(i int64) string { return fmt.Sprintf("%064x/%032x", 1, i) }
