package upgrade

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// eachRecovery runs test in parallel for each format that has files for a recovery.
func eachRecovery(t *testing.T, name string, test func(t *testing.T, format string)) {
	t.Helper()
	eachFormat(t, "server-recovery", name, test)
}

// eachFormat runs test in parallel for each format that has the given archive.
func eachFormat(t *testing.T, archive, name string, test func(t *testing.T, format string)) {
	t.Helper()
	for _, format := range formats(t, archive) {
		t.Run(filepath.Join(filepath.Base(format), name), func(t *testing.T) {
			t.Parallel()
			test(t, format)
		})
	}
}

// at returns the moment with the given name.
func (r *Record) at(name string) Moment {
	return r.Moments[slices.IndexFunc(r.Moments, func(m Moment) bool { return m.Name == name })]
}

// restore replaces the member's data directory and key by a restore, and starts the member.
func restore(t *testing.T, s *Server, w Way, r *Record, from string, flags ...string) {
	t.Helper()
	s.Kill()
	check(t, os.RemoveAll(s.DataDir))
	check(t, os.RemoveAll(s.Path("key")))
	flags = append(flags, s.Path(from), "--code-file", s.Path(codeFile))
	s.Must(append([]string{"backup", "verify"}, flags...)...)
	switch w.Name {
	case "server":
		flags = append(flags, "--name", "golden", "--advertise-host", "127.0.0.1", "--seal-kek", "file:"+s.Path("key"))
	case "etcd":
		flags = append(flags, "--name", "golden", "--peer-urls", s.URL(clustertest.Peer))
	}
	s.Must(append([]string{"restore", "--data-dir", s.DataDir}, flags...)...)
	check(t, s.Open(w, r))
}

// compareRestored is like compare for a cluster that may have lost writes, and must therefore have
// advanced its auth revision.
func compareRestored(t *testing.T, s *Server, r *Record) {
	t.Helper()
	for i, q := range r.Questions {
		if before := authRevision(q.Answer); before > 0 {
			have, err := s.once(q)
			check(t, err)
			if after := authRevision(have.Answer); after <= before {
				t.Errorf("the auth revision is %d, want more than %d", after, before)
			}
		}
		r.Questions[i].Answer = lasting(q.Answer, []string{"authRevision"})
	}
	compare(t, s, r)
}

// authRevision returns the auth revision in a response, or 0 if it has none.
func authRevision(answer any) uint64 {
	fields, _ := answer.(map[string]any)
	text, _ := fields["authRevision"].(string)
	revision, _ := strconv.ParseUint(text, 10, 64)
	return revision
}

// TestGoldenBackup restores the manual backup of each mode.
func TestGoldenBackup(t *testing.T) {
	t.Parallel()
	for _, w := range Ways() {
		eachRecovery(t, w.Name, func(t *testing.T, format string) {
			s, r := open(t, format, w.Name+"-recovery", time.Minute)
			restore(t, s, w, &r, manualFile)
			compareRestored(t, s, &Record{Questions: r.at(momentManual).Questions})
		})
	}
}

// TestGoldenSchedule restores a schedule's files to their end, to a revision and to a time.
func TestGoldenSchedule(t *testing.T) {
	t.Parallel()
	eachRecovery(t, "newest", func(t *testing.T, format string) {
		s, r := open(t, format, "server-recovery", time.Minute)
		restore(t, s, serverWay(), &r, scheduleDir)
		compareRestored(t, s, &Record{Questions: r.at(momentLast).Questions})
	})
	eachRecovery(t, "time", func(t *testing.T, format string) {
		s, r := open(t, format, "server-recovery", time.Minute)
		m := r.at(momentStandby)
		restore(t, s, serverWay(), &r, scheduleDir, "--at", m.Time.Format(time.RFC3339))
		compareRestored(t, s, carriedOver(m, r.at(momentLast)))
	})
	eachRecovery(t, "revision", func(t *testing.T, format string) {
		s, r := open(t, format, "server-recovery", time.Minute)
		m := r.at(momentManual)
		restore(t, s, serverWay(), &r, scheduleDir, "--at", fmt.Sprint(m.Revision))
		compareRestored(t, s, &Record{Questions: slices.DeleteFunc(m.Questions, aboutCertificates)})
	})
}

func aboutCertificates(q Question) bool { return strings.HasPrefix(q.Path, "/holdfast/v1/ca/") }

// carriedOver returns the answers of a cluster that was restored to m from files that reach until
// last: the data of m, with the revocations and the KMS keys of last.
func carriedOver(m, last Moment) *Record {
	r := &Record{Questions: slices.DeleteFunc(m.Questions, aboutCertificates)}
	for _, q := range last.Questions {
		if aboutCertificates(q) || q.Path == "/holdfast/v1/kms/decrypt" {
			r.Questions = append(r.Questions, q)
		}
	}
	return r
}

// TestGoldenScheduleContinues upgrades a member that has a schedule. The destination then restores
// both what today's version wrote and a moment from before the upgrade.
func TestGoldenScheduleContinues(t *testing.T) {
	t.Parallel()
	eachRecovery(t, "", func(t *testing.T, format string) {
		w := serverWay()
		s, r := open(t, format, "server-recovery", time.Minute)
		check(t, s.Open(w, &r))
		g := &golden{Server: s, record: Record{Questions: slices.Clone(r.at(momentLast).Questions)}}
		check(t, g.change("before the feature level is raised"))
		check(t, awaitCovered(s.Host, s.skew))
		finishUpgrade(t, s, w, &r)
		check(t, g.change("after it"))
		w.hashes = false
		check(t, g.answer(w))
		check(t, awaitCovered(s.Host, s.skew))

		restore(t, s, w, &r, scheduleDir)
		compareRestored(t, s, &g.record)
		m := r.at(momentStandby)
		restore(t, s, w, &r, scheduleDir, "--at", m.Time.Format(time.RFC3339))
		compareRestored(t, s, carriedOver(m, r.at(momentLast)))
	})
}

// TestGoldenStandby starts a standby's directory, which is behind its cluster, and fails over.
func TestGoldenStandby(t *testing.T) {
	t.Parallel()
	eachRecovery(t, "follows", func(t *testing.T, format string) {
		s, r := open(t, format, "server-recovery", time.Minute)
		check(t, s.Open(serverWay(), &r))
		standby := startStandby(t, s)
		check(t, standby.awaitFollowing())
		finishUpgrade(t, s, serverWay(), &r)
		check(t, standby.awaitFollowing())
		takeOver(t, standby, s)
		compare(t, standby, &Record{Questions: r.at(momentLast).Questions})
		check(t, (&golden{Server: standby}).change("after the failover"))
	})
	eachRecovery(t, "lost", func(t *testing.T, format string) {
		s, r := open(t, format, "server-recovery", time.Minute)
		check(t, s.loadContext())
		standby := startStandby(t, s)
		standby.Retry("standby", "status", "--data-dir", standby.DataDir)
		takeOver(t, standby, s, "--lost")
		compareRestored(t, standby, &Record{Questions: r.at(momentStandby).Questions})
		check(t, (&golden{Server: standby}).change("after the failover"))
	})
}

func startStandby(t *testing.T, source *Server) *Server {
	t.Helper()
	standby := source.standby()
	check(t, standby.follow())
	return standby
}

// takeOver makes a standby a member, to which clients connect with their certificates of source.
func takeOver(t *testing.T, standby, source *Server, flags ...string) {
	t.Helper()
	flags = append(flags, "--data-dir", standby.DataDir, "--code-file", source.Path(codeFile))
	standby.Must(append([]string{"standby", "promote"}, flags...)...)
	standby.AwaitLog(clustertest.ReadyLine)
	standby.ClientTLS = source.ClientTLS
}

// TestGoldenExport imports a CA export into a new cluster, with its key and all its records.
func TestGoldenExport(t *testing.T) {
	t.Parallel()
	eachRecovery(t, "", func(t *testing.T, format string) {
		old, r := open(t, format, "server-recovery", time.Minute)
		s := newServer(t, serverWay(), old.Binary)
		s.Env, s.skew = old.Env, old.skew
		check(t, s.prepare())
		check(t, s.Open(serverWay(), &Record{}))
		s.Must("ca", "import", "self", old.Path(exportFile), "--code-file", old.Path(codeFile), "--as-of-copy")
		compare(t, s, &Record{Questions: slices.DeleteFunc(r.at(momentLast).Questions, func(q Question) bool {
			return q.Path != "/holdfast/v1/ca/authorities/self/certs"
		})})
		s.Must("cert", "issue", "self", "--profile", "server", "--name", "new", "--host", "new.example.com", "--out", "new")
		verify(t, s, s.Path("new", "cert.pem"), s.Path("new", "key.pem"), old.Path("good", "ca.pem"), "new.example.com")
		bad, err := tls.LoadX509KeyPair(old.Path("bad", "cert.pem"), old.Path("bad", "key.pem"))
		check(t, err)
		if _, err := sign(t, s, "self", "server", bad.PrivateKey); err == nil || !strings.Contains(err.Error(), "revoked as compromised") {
			t.Errorf("certifying the compromised key: %v", err)
		}
	})
}

// TestGoldenAgent starts `holdfast cert agent` after the certificate in its directory has expired.
func TestGoldenAgent(t *testing.T) {
	t.Parallel()
	eachRecovery(t, "", func(t *testing.T, format string) {
		s, r := open(t, format, "server-recovery", agentLifetime+time.Hour)
		check(t, s.Open(serverWay(), &r))
		check(t, s.runAgent())
		verify(t, s, s.Path(agentCopy), s.Path(agentCopy), s.Path(agentDir, "ca.pem"), "site.example.com")
		reloads, err := os.ReadFile(s.Path(agentReloads))
		check(t, err)
		if n := bytes.Count(reloads, []byte("\n")); n != 2 {
			t.Errorf("the reload command has run %d times, want once by the release and once now", n)
		}
	})
}

// verify checks that a key and its certificate are valid for host, by the clock of s.
func verify(t *testing.T, s *Server, certFile, keyFile, caFile, host string) {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	check(t, err)
	bundle, err := os.ReadFile(caFile)
	check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(bundle)
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host, CurrentTime: time.Now().Add(s.skew)})
	check(t, err)
}
