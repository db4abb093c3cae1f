// Package inprocess runs members and Consul agents in the process of a test. Use it instead of
// package clustertest to inject a clock or a file system, to inspect a member, or to run a member
// under the race detector.
//
// A Member is not safe for concurrent use. It is stopped when its test finishes.
package inprocess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/consulagent"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Member is a member or a Consul agent. Changes to Config, HCL, Env, Disk and LogLevel apply from
// its next start.
type Member struct {
	Config *config.Config
	HCL    string // if set, every start replaces Config with this Consul configuration
	Env    member.Env
	Dir    string // contains the data directory and the user's configuration directory

	Disk  *Disk  // if set, replaces Env.FS; see NewCrashable
	Relay *Relay // if set, carries the traffic from the member's peers

	Log      *testkit.Log // since the latest start
	History  *testkit.Log // of all starts; its end is printed if the test fails
	LogLevel slog.Level   // debug by default

	Node  *node.Node         // set while a member is running
	Agent *consulagent.Agent // set while a Consul agent is running

	T testing.TB // the test that owns the member

	abandoned bool // an earlier run may still hold the member's ports
}

// service is what a member and a Consul agent have in common.
type service interface {
	Ready() <-chan struct{}
	Stopping() <-chan struct{}
	Wait() error
}

func (m *Member) running() service {
	m.T.Helper()
	if m.Agent != nil {
		return m.Agent
	}
	if m.Node == nil {
		m.T.Fatalf("%s is not running", m.Config.Name)
	}
	return m.Node
}

func (m *Member) resetLog() {
	m.Log = new(testkit.Log)
	m.Env.Log = slog.New(slog.NewTextHandler(io.MultiWriter(m.Log, m.History), &slog.HandlerOptions{Level: m.LogLevel}))
}

// TryLaunch is like Launch, but returns the error.
func (m *Member) TryLaunch() (err error) {
	m.T.Helper()
	if m.Node != nil || m.Agent != nil {
		m.T.Fatalf("%s is already running", m.Config.Name)
	}
	if m.HCL != "" {
		m.parseHCL()
	}
	if m.Disk != nil {
		m.Env.FS = m.Disk
	}
	if m.abandoned {
		m.moveListeners()
	}
	m.resetLog()
	m.T.Cleanup(m.Stop)

	ctx, cancel := context.WithTimeout(m.T.Context(), testkit.Patience)
	defer cancel()
	c := *m.Config // a start fills in derived settings
	if c.Mode == config.ModeConsul {
		c.Consul = new(*c.Consul)
		m.Agent, err = consulagent.Start(ctx, &c, m.Env, consulagent.Hooks{})
	} else {
		m.Node, err = node.Start(ctx, &c, m.Env)
	}
	return err
}

// Launch starts the member without waiting until it is ready.
func (m *Member) Launch() {
	m.T.Helper()
	if err := m.TryLaunch(); err != nil {
		m.T.Fatalf("starting %s: %s", m.Config.Name, ErrorText(err))
	}
}

// ErrNotReady means that a member has neither become ready nor exited.
var ErrNotReady = errors.New("not ready in time")

// TryAwaitReady is like AwaitReady, but returns ErrNotReady or the reason for the member's exit.
func (m *Member) TryAwaitReady() error {
	m.T.Helper()
	s := m.running()
	select {
	case <-s.Ready():
		return nil
	case <-s.Stopping():
		return fmt.Errorf("exited: %w", m.Wait())
	case <-time.After(testkit.Patience):
		return ErrNotReady
	}
}

// AwaitReady waits until the member serves requests.
func (m *Member) AwaitReady() {
	m.T.Helper()
	if err := m.TryAwaitReady(); err != nil {
		m.T.Fatalf("waiting until %s is ready: %s", m.Config.Name, ErrorText(err))
	}
}

// TryStart starts the member and waits until it is ready. Unlike Start, it returns the error, and
// does not wait for the cluster to settle.
func (m *Member) TryStart() error {
	m.T.Helper()
	if err := m.TryLaunch(); err != nil {
		return err
	}
	return m.TryAwaitReady()
}

// Start starts the member and waits until it is ready. A cluster that has no other member has then
// settled too, except under Consul, whose servers join at any time. For other clusters, use the
// functions Start and Settle.
func (m *Member) Start() {
	m.T.Helper()
	m.Launch()
	m.AwaitReady()
	if m.Node != nil && len(m.Node.Raft().Peers) == 0 {
		Settle(m)
	}
}

// StartFails requires that a start fails, and that its error or hint contains want.
func (m *Member) StartFails(want string) {
	m.T.Helper()
	if err := m.TryLaunch(); err == nil || !strings.Contains(ErrorText(err), want) {
		m.T.Fatalf("starting %s: got %s, want an error with %q", m.Config.Name, ErrorText(err), want)
	}
}

// AwaitLog waits until the member has logged text since its latest start.
func (m *Member) AwaitLog(text string) {
	m.T.Helper()
	testkit.Until(m.T, m.Config.Name+" logs "+text, func() bool { return m.Log.Contains(text) })
}

// Wait waits until the member exits by itself, and returns the reason.
func (m *Member) Wait() error {
	m.T.Helper()
	return m.WaitWithin(testkit.Patience)
}

// WaitWithin is like Wait, but requires that the member exits within limit.
func (m *Member) WaitWithin(limit time.Duration) (err error) {
	m.T.Helper()
	s, exited := m.running(), make(chan error, 1)
	go func() { exited <- s.Wait() }()
	select {
	case err = <-exited:
	case <-time.After(limit):
		m.T.Fatalf("%s is still running after %s, want it to exit", m.Config.Name, limit)
	}
	m.Node, m.Agent = nil, nil
	return err
}

// Stop stops the member gracefully, if it is running.
func (m *Member) Stop() { m.checkStop(m.stop(false)) }

// TryStop is like Stop, but returns the error, which may be the reason for an earlier exit.
func (m *Member) TryStop() error { return m.stop(false) }

// Leave is like Stop, but a Consul agent leaves its cluster first.
func (m *Member) Leave() { m.checkStop(m.stop(true)) }

func (m *Member) stop(leave bool) (err error) {
	switch {
	case m.Agent != nil:
		ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
		defer cancel()
		err = m.Agent.Stop(ctx, leave)
	case m.Node != nil:
		ctx, cancel := node.StopContext()
		defer cancel()
		err = m.Node.Stop(ctx)
	}
	m.Node, m.Agent = nil, nil
	return err
}

func (m *Member) checkStop(err error) {
	if err != nil {
		m.T.Errorf("stopping %s: %s", m.Config.Name, ErrorText(err))
	}
}

// ErrorText returns the text of err, followed by its hint.
func ErrorText(err error) string {
	if err == nil {
		return "no error"
	}
	return strings.TrimSuffix(err.Error()+": "+fault.From(err).Hint, ": ")
}
