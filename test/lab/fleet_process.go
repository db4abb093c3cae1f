package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"holdfast.dev/holdfast/internal/testutil/testca"
)

// The fleet runs in a child process with one processor. In the laboratory's process, the measuring
// clients and the members' disks would wait behind its goroutines. A lower priority would starve
// the fleet itself, and spread the bursts that it is meant to cause.

// fleetVariable makes the program run a fleet. It contains a fleetConfig as JSON.
const fleetVariable = "HOLDFAST_LAB_FLEET"

// One client in restartOneIn lists again when the fleet reconnects, as if it had restarted.
const restartOneIn = 10

// fleetConfig describes a fleet.
type fleetConfig struct {
	Clients, Connections int
	Members              []string // the IP addresses of all slots
	Sources              []string // the IP addresses that the clients connect from
	Identity             identity
}

// fleetOrder is a request to the fleet's process, which responds with a fleetReport.
type fleetOrder struct{ Reconnect bool }

// fleetReport is the state of the fleet, and what has happened since the previous report.
type fleetReport struct {
	Current    map[uint64]int // the clients whose watch has caught up, by the digest of their cache
	Counts     map[string]int
	Served     []int    // the teams whose impatient caller has had an answer
	Violations []string // at most mostWords
}

// fleet is the clients in the child process.
type fleet struct {
	fleetConfig
	tls     *tls.Config
	clients []fleetClient

	mu      sync.Mutex
	digests map[int64]uint64    // by serial, from the first client that reached it
	current map[int]prefixState // by client
	report  fleetReport
}

// exitAfterFleet runs a fleet and exits, if this process was started for that.
func exitAfterFleet() {
	config := os.Getenv(fleetVariable)
	if config == "" {
		return
	}
	if err := runFleet(config, os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "fleet:", err)
		os.Exit(2)
	}
	os.Exit(0)
}

func newFleet() *fleet {
	return &fleet{digests: map[int64]uint64{}, current: map[int]prefixState{}, report: fleetReport{Counts: map[string]int{}}}
}

// runFleet follows orders until their end. The clients start with the first order to reconnect.
func runFleet(config string, orders io.Reader, reports io.Writer) (err error) {
	f := newFleet()
	if err := json.Unmarshal([]byte(config), &f.fleetConfig); err != nil {
		return err
	}
	if f.tls, err = testca.LoadTLS(f.Identity.CA, f.Identity.Cert, f.Identity.Key); err != nil {
		return err
	}
	for n := range f.Clients {
		f.clients = append(f.clients, fleetClient{fleet: f, number: n})
	}
	disconnect := func() {}
	defer func() { disconnect() }()
	for in, out := json.NewDecoder(orders), json.NewEncoder(reports); ; {
		var order fleetOrder
		if err := in.Decode(&order); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if order.Reconnect {
			disconnect()
			if disconnect, err = f.connect(); err != nil {
				return err
			}
		}
		if err := out.Encode(f.takeReport()); err != nil {
			return err
		}
	}
}

// connect starts all clients on new connections.
func (f *fleet) connect() (disconnect func(), err error) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	var conns []*grpc.ClientConn
	disconnect = func() {
		cancel()
		for _, conn := range conns {
			conn.Close()
		}
		running.Wait()
	}
	for n := range min(f.Connections, f.Clients) {
		conn, err := f.dial(f.Sources[n%len(f.Sources)])
		if err != nil {
			return disconnect, err
		}
		conns = append(conns, conn)
	}
	for n := range f.clients {
		c := &f.clients[n]
		c.listed = c.listed && rand.IntN(restartOneIn) > 0
		running.Go(func() { c.run(ctx, conns[n%len(conns)]) })
	}
	for team := range teams(f.Clients) {
		for _, caller := range f.difficultCallers(team) {
			running.Go(func() { caller(ctx) })
		}
	}
	return disconnect, nil
}

// dial returns a connection to a random member, which moves to another member when it breaks.
func (f *fleet) dial(source string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	var state resolver.State
	for _, n := range rand.Perm(len(f.Members)) {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: f.Members[n] + ":2379", ServerName: f.Members[n]})
	}
	members := manual.NewBuilderWithScheme("members")
	members.InitialState(state)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
	options = append(options, grpc.WithResolvers(members), grpc.WithTransportCredentials(credentials.NewTLS(f.tls)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: opTimeout}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: retryJitter, Multiplier: 1.6, Jitter: 0.5, MaxDelay: 2 * time.Second}, MinConnectTimeout: opTimeout,
		}))
	return grpc.NewClient("members:///", options...)
}

// compare fails if another client had other contents after the same change.
func (f *fleet) compare(s prefixState) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if digest, ok := f.digests[s.Serial]; ok && digest != s.Digest {
		return fmt.Errorf("has the digest %x after change %d, but another client had %x", s.Digest, s.Serial, digest)
	}
	f.digests[s.Serial] = s.Digest
	return nil
}

// publish records the state of a client, or with nil that it has no watch that has caught up.
func (f *fleet) publish(client int, s *prefixState) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s == nil {
		delete(f.current, client)
	} else {
		f.current[client] = *s
	}
}

func (f *fleet) count(what string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.report.Counts[what]++
}

func (f *fleet) violated(words string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.report.Violations) < mostWords {
		f.report.Violations = append(f.report.Violations, words)
	}
}

func (f *fleet) takeReport() fleetReport {
	f.mu.Lock()
	defer f.mu.Unlock()
	report := f.report
	f.report, report.Current = fleetReport{Counts: map[string]int{}}, map[uint64]int{}
	for _, s := range f.current {
		report.Current[s.Digest]++
	}
	return report
}
