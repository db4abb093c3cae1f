package standby

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// host is a machine that runs a member or a standby in this process.
type host struct {
	*inprocess.Member
	t    *testing.T
	from *failover.RemoteCluster // what the command line of its standby says

	// These are set while its standby is running.
	cancel context.CancelFunc
	ended  chan followResult
}

// followResult is the member that a standby has become, if any.
type followResult struct {
	node *node.Node
	err  error
}

func newHost(t *testing.T, name string) *host {
	h := &host{Member: inprocess.NewServer(t, name), t: t}
	h.Env.Mounts = nil
	return h
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v (hint: %s)", err, fault.From(err).Hint)
	}
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func (h *host) endpoint() string { return h.Config.Listen.Client.String() }

// serve starts the host's member and waits until it is ready.
func (h *host) serve() *host {
	h.t.Helper()
	h.Env.ServerCommand = true
	h.Start()
	h.Env.ServerCommand = false
	return h
}

// admin returns the client context that the host's member has written.
func (h *host) admin() *failover.RemoteCluster {
	h.t.Helper()
	file, err := contexts.Load(h.Env.UserConfigDir)
	must(h.t, err)
	c := file.Contexts[len(file.Contexts)-1]
	if c.Local() {
		return &failover.RemoteCluster{Endpoints: c.Sockets()}
	}
	return &failover.RemoteCluster{Endpoints: []string{h.endpoint()}, CAFile: c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile}
}

// Send implements api.Caller.
func (h *host) Send(ctx context.Context, q api.Request) error {
	return h.admin().Client(h.Env).Send(ctx, q)
}

// mustCall calls a route as the admin of h.
func mustCall[Req, Resp any](h *host, route api.Route[Req, Resp], req Req) Resp {
	h.t.Helper()
	resp, err := route.Call(h.t.Context(), h, req)
	must(h.t, err)
	return resp
}

func (h *host) cluster() (s admintypes.Status) {
	h.t.Helper()
	return mustCall(h, api.Status, api.None{})
}

func (h *host) writable() bool { return h.cluster().ReadOnly == nil }

func (h *host) setReadOnly(c admintypes.ReadOnlyChange) error {
	_, err := h.admin().Client(h.Env).SetReadOnly(h.t.Context(), c)
	return err
}

// write commits a log entry and returns the member's applied index.
func (h *host) write() uint64 {
	h.t.Helper()
	mustCall(h, api.CreateJoinToken, admintypes.TokenRequest{})
	return h.cluster().AppliedIndex
}

// join starts the host as a new member of another host's cluster.
func (h *host) join(member *host) *host {
	h.t.Helper()
	answer := mustCall(member, api.CreateJoinToken, admintypes.TokenRequest{})
	h.Config.Join = answer.Token
	defer func() { h.Config.Join = "" }()
	return h.serve()
}

// standbyOf returns a new host whose standby follows a member's cluster.
func standbyOf(member *host, name string, adjust ...func(*config.Config)) *host {
	t := member.t
	t.Helper()
	h := newHost(t, name)
	for _, f := range adjust {
		f(h.Config)
	}
	key, err := certs.GenerateKey(rand.Reader)
	must(t, err)
	keyText, err := certs.EncodeKey(key)
	must(t, err)
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}}, key)
	must(t, err)
	answer := mustCall(member, api.Sign.At(adminIssuer), admintypes.SignBody{CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))})
	write := func(file, text string) string {
		must(t, os.WriteFile(filepath.Join(h.Dir, file), []byte(text), 0o600))
		return filepath.Join(h.Dir, file)
	}
	h.from = &failover.RemoteCluster{
		Endpoints: []string{member.endpoint()},
		CAFile:    write("ca.pem", answer.CA), CertFile: write("cert.pem", answer.Certificate), KeyFile: write("key.pem", string(keyText)),
	}
	must(t, h.follow(false))
	h.catchUp(member)
	testkit.Until(h.t, h.Config.Name+" knows the public ports", func() bool { _, err := os.Stat(filepath.Join(h.Dir, "renew.yaml")); return err == nil })
	return h
}

// follow does what `holdfast standby run` does. It returns when a standby or a member has started.
func (h *host) follow(replace bool) error {
	h.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	started, ended := make(chan struct{}), make(chan followResult, 1)
	o := Options{Config: new(*h.Config), Env: h.Env, From: h.from, Replace: replace}
	go func() {
		m, err := Run(ctx, o, sync.OnceFunc(func() { close(started) }))
		if err != nil || m == nil {
			ended <- followResult{err: err}
			return
		}
		if m.Node == nil {
			o.Config.Join = m.Join
			m.Node, err = node.Start(ctx, o.Config, o.Env)
		}
		ended <- followResult{m.Node, err}
	}()
	h.t.Cleanup(h.stop)
	select {
	case r := <-ended:
		cancel()
		if h.Node = r.node; h.Node != nil {
			h.AwaitReady()
		}
		return r.err
	case <-started:
		h.cancel, h.ended = cancel, ended
		return nil
	}
}

// awaitStandbyEnd waits until the standby has ended. If it has become a member, Node is then set.
func (h *host) awaitStandbyEnd() {
	h.t.Helper()
	select {
	case r := <-h.ended:
		h.cancel()
		h.Node, h.cancel, h.ended = r.node, nil, nil
		must(h.t, r.err)
	case <-time.After(testkit.Patience):
		h.t.Fatalf("the standby on %s is still running, want it to end", h.Config.Name)
	}
}

// stop stops the host's standby or member.
func (h *host) stop() {
	h.t.Helper()
	if h.cancel != nil {
		h.cancel()
		h.awaitStandbyEnd()
	}
	h.Stop()
}

// await waits until the standby has a status that ok accepts.
func (h *host) await(what string, ok func(admintypes.StandbyStatus) bool) (s admintypes.StandbyStatus) {
	h.t.Helper()
	testkit.Until(h.t, h.Config.Name+": "+what, func() bool {
		var err error
		s, err = api.StandbyStatus.Call(h.t.Context(), Control(h.Config.DataDir), api.None{})
		return err == nil && ok(s)
	})
	return s
}

// catchUp waits until the standby has a new write of a member's cluster.
func (h *host) catchUp(member *host) {
	h.t.Helper()
	index, cluster := member.write(), member.cluster().Cluster
	h.await("it follows", func(s admintypes.StandbyStatus) bool {
		return s.State == admintypes.StateFollowing && s.Cluster == cluster && s.Index >= index
	})
}

func (h *host) takeOver(lost bool) (t admintypes.TakenOver, err error) {
	return api.TakeOver.Call(h.t.Context(), Control(h.Config.DataDir), admintypes.TakeOver{Lost: lost})
}

func (h *host) mustTakeOver(lost bool) admintypes.TakenOver {
	h.t.Helper()
	t, err := h.takeOver(lost)
	must(h.t, err)
	if t.Complete == lost || !h.writable() {
		h.t.Fatalf("take-over: %+v, status %+v", t, h.cluster())
	}
	return t
}

func (h *host) reseed() (r admintypes.Reseeded) {
	h.t.Helper()
	r, err := api.Reseed.Call(h.t.Context(), Control(h.Config.DataDir), api.None{})
	must(h.t, err)
	return r
}

// rotate takes one step of a rotation of the cluster's CA.
func (h *host) rotate(step string, keepRoot bool) {
	h.t.Helper()
	_, err := api.RotateClusterCA.Call(h.t.Context(), h, admintypes.RotationBody{Step: step, KeepRoot: keepRoot})
	if !keepRoot || step != "apply" || !errors.Is(err, pkitypes.ErrNotRotating) { // new issuers are applied automatically
		must(h.t, err)
	}
	testkit.Until(h.t, h.Config.Name+" adopts the step "+step, func() bool {
		r, err := api.ClusterRotation.Call(h.t.Context(), h, api.RotationQuery{})
		return err == nil && len(r.Waiting) == 0
	})
}

func hasProblem(s admintypes.StandbyStatus, text string) bool {
	return strings.Contains(strings.Join(s.Problems, "\n"), text)
}
