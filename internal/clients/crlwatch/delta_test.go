package crlwatch

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func (i *issuing) delta(number int64, base byte, serials ...int64) []byte {
	i.t.Helper()
	l := &x509.RevocationList{
		Number: big.NewInt(number), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour),
		ExtraExtensions: []pkix.Extension{{Id: []int{2, 5, 29, 27}, Critical: true, Value: []byte{2, 1, base}}},
	}
	for _, s := range serials {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: big.NewInt(s), RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, l, i.Cert, i.Key)
	if err != nil {
		i.t.Fatal(err)
	}
	return der
}

func TestFollowDeltas(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		d := newIssuing(t, "docker")
		m := &members{trust: pkitypes.Trust{CA: string(certs.EncodeCertificates(d.Cert)), Lists: []string{"docker"}, Deltas: []string{"docker"}}}
		f, changes := follow(t, m)
		run(t, f)
		serve := func(full, delta []byte) {
			m.set(func() { m.lists, m.sent = map[string][]byte{"docker": full, "docker.delta": delta}, 0 })
			wait.For(t.Context(), 2*Limit)
		}
		first := d.delta(6, 5, 2)
		serve(d.list(4), first) // too old for it
		wants(t, f, d.leaf(1), ErrClusterUnreachable)
		serve(d.list(5, 1), first)
		wants(t, f, d.leaf(1), ErrRevoked)
		wants(t, f, d.leaf(2), ErrRevoked)
		wants(t, f, d.leaf(3), nil)

		told, full := changes(), d.list(7, 1, 2, 3)
		serve(full, d.delta(7, 5, 2, 3))
		wants(t, f, d.leaf(3), ErrRevoked)
		m.set(func() {
			if m.sent != 1 || changes() != told+1 {
				t.Errorf("%d lists were read, and %d changes told", m.sent, changes()-told)
			}
		})

		for _, wrong := range [][2][]byte{{full, first}, {full, full}, {full, newIssuing(t, "docker").delta(8, 5)}, {full, d.delta(9, 8)}, {d.delta(9, 8), d.delta(9, 8)}} {
			serve(wrong[0], wrong[1])
			wants(t, f, d.leaf(3), ErrRevoked)
			wants(t, f, d.leaf(4), ErrClusterUnreachable)
		}
		serve(d.list(8, 1, 2, 3, 4), d.delta(10, 8))
		wants(t, f, d.leaf(4), ErrRevoked)
		wants(t, f, d.leaf(5), nil)
	})
}

func TestRevocationDoesNotWaitForDownloadOfFullCRL(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		d := newIssuing(t, "docker")
		m := &members{
			trust: pkitypes.Trust{CA: string(certs.EncodeCertificates(d.Cert)), Lists: []string{"docker"}, Deltas: []string{"docker"}},
			lists: map[string][]byte{"docker": d.list(1), "docker.delta": d.delta(2, 1)},
		}
		f, _ := follow(t, m)
		run(t, f)
		synctest.Wait()
		m.set(func() {
			m.slow, m.lists = "docker", map[string][]byte{"docker": d.list(3, 7), "docker.delta": d.delta(4, 3)}
		})
		wait.For(t.Context(), time.Second) // the new base has started the download
		m.set(func() { m.lists["docker.delta"] = d.delta(5, 3, 8) })
		wait.For(t.Context(), pollEvery)
		synctest.Wait()
		wants(t, f, d.leaf(8), ErrRevoked)

		wait.For(t.Context(), slowDownload+2*Limit)
		wants(t, f, d.leaf(7), ErrRevoked)
		wants(t, f, d.leaf(8), ErrRevoked)
		wants(t, f, d.leaf(9), nil)
	})
}
