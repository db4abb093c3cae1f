package member

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/maxprocs"
	"holdfast.dev/holdfast/internal/base/memlimit"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Env is a member's environment: its file system, clock, source of randomness and logger.
type Env struct {
	starting context.Context // see Starting

	FS   vfs.FS // holds the data directory
	Log  *slog.Logger
	Now  func() time.Time // wall clock with a monotonic reading
	Rand io.Reader        // cryptographically secure
	// UserConfigDir is the directory for the key of `holdfast server` and for client contexts.
	// UserConfigDir is empty if the user has no such directory.
	UserConfigDir string
	// ServiceSocket is the default admin socket if this process is the packaged service.
	ServiceSocket string
	// Mounts checks the file systems of the data directory and of a new key. If Mounts is nil, any
	// key location is accepted.
	Mounts func(data, key string) (datadir.Placement, error)
	// ShowRecoveryCode displays a recovery code once on a terminal. If ShowRecoveryCode is nil, no
	// code is created.
	ShowRecoveryCode func(code string)
	// Waiting, if not nil, is told why a listed member cannot start or serve yet.
	Waiting func(reason string)
	// Started, if not nil, is called for each member once its components are open.
	Started func(*Lifetime, *replica.Replica)
	// TPM is the device of the host's TPM 2.0, or empty if there is none.
	TPM string
	// Jobs counts the background jobs of the storage engine, and the turns.
	Jobs *maxprocs.Jobs
	// Turns is the queue for the expensive work of clients.
	Turns *turns.Queue
	// Answers limits the memory of large responses in all APIs.
	Answers *budget.Budget
	// ServerCommand is true if `holdfast server` has started the member, and not `holdfast standby run`.
	ServerCommand bool
	// FormerKEK is described in datadir.Env.
	FormerKEK *string
	// SegmentBytes is the size of a Raft log segment, or 0 for the default. Only tests set it.
	SegmentBytes int64
}

// System returns the Env backed by the operating system.
func System(log *slog.Logger) Env {
	dir, jobs := datadir.System(log), maxprocs.NewJobs()
	return Env{
		FS: dir.FS, Log: log, Now: now, Rand: rand.Reader, UserConfigDir: dir.UserConfigDir, Mounts: dir.Mounts, TPM: dir.TPM,
		Jobs: jobs, Turns: turns.NewQueue(maxprocs.Processors(), jobs), ServiceSocket: serviceSocket(),
		Answers: budget.New(budget.ForLimit(memlimit.Bytes())),
	}
}

// DataDir returns the environment for package datadir.
func (e Env) DataDir() datadir.Env {
	return datadir.Env{
		FS: e.FS, Log: e.Log, UserConfigDir: e.UserConfigDir, Mounts: e.Mounts, ShowRecoveryCode: e.ShowRecoveryCode,
		FormerKEK: e.FormerKEK, TPM: e.TPM, Jobs: e.Jobs, Starting: e.starting,
	}
}

// Starting returns an Env in which ctx cancels the wait for a key provider's answer while a data
// directory is being opened.
func (e Env) Starting(ctx context.Context) Env {
	e.starting = ctx
	return e
}

// now returns the host's current time. Fault injection builds can step this clock.
func now() time.Time { return faultinject.Step(time.Now()) }

// lanHost returns an address of this host for networks without a default route. lanHost reports
// false if the host has only loopback addresses.
func lanHost() (host string, ok bool) {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return "", false
	}
	return firstHost(addresses)
}

// DescribeHost returns the name and an address of this machine. A clone often keeps the name.
func DescribeHost() string {
	name, _ := os.Hostname()
	address, ok := serverHost()
	if name = cmp.Or(name, "unknown"); ok {
		return name + " (" + address + ")"
	}
	return name
}

// firstHost returns the first global unicast address, preferring IPv4 as DefaultHost does.
func firstHost(addresses []net.Addr) (host string, ok bool) {
	for _, a := range addresses {
		n, isNet := a.(*net.IPNet)
		if !isNet || !n.IP.IsGlobalUnicast() {
			continue
		}
		if n.IP.To4() != nil {
			return n.IP.String(), true
		}
		if !ok {
			host, ok = n.IP.String(), true
		}
	}
	return host, ok
}

// These addresses are reserved for documentation, so only a default route leads to them.
const (
	beyondIPv4 = "192.0.2.1:9"
	beyondIPv6 = "[2001:db8::1]:9"
)

// serverHost returns the default address of `holdfast server`. It ignores the IPv6 default route,
// which would move a member that already advertises another address.
func serverHost() (host string, ok bool) {
	if host, ok = sourceFor(beyondIPv4); ok {
		return host, true
	}
	return lanHost()
}

// DefaultHost returns this host's address on its IPv4 or else its IPv6 default route, or false if
// there is no default route.
func DefaultHost() (host string, ok bool) { return defaultHost(sourceFor) }

func defaultHost(source func(to string) (string, bool)) (host string, ok bool) {
	if host, ok = source(beyondIPv4); ok {
		return host, true
	}
	if host, _ = source(beyondIPv6); net.ParseIP(host).IsGlobalUnicast() {
		return host, true
	}
	return "", false
}

// sourceFor returns this host's address on the route to a destination. It sends no packets.
func sourceFor(to string) (host string, ok bool) {
	c, err := net.Dial("udp", to)
	if err != nil {
		return "", false
	}
	defer c.Close()
	a, ok := c.LocalAddr().(*net.UDPAddr)
	if !ok || a.IP.IsLoopback() || a.IP.IsUnspecified() {
		return "", false
	}
	return a.IP.String(), true
}

// serviceSocket returns the admin socket of the packaged service if systemd has created its
// directory for this process, and "" otherwise.
func serviceSocket() string {
	for dir := range strings.SplitSeq(os.Getenv("RUNTIME_DIRECTORY"), ":") {
		if dir == filepath.Dir(contexts.ServiceSocket) {
			return contexts.ServiceSocket
		}
	}
	return ""
}

// RandomID returns a random ID for a new cluster or member.
func (e Env) RandomID() (uint64, error) { return bootstrap.RandomID(e.Rand) }

// Version is the Holdfast version.
const Version = "1.0.0-rc.3"

// ReadFile reads a file that the configuration names.
func ReadFile(name string) ([]byte, error) { return userfile.ReadFile(name, userfile.MaxConfig) }

// Authn returns the environment for TLS clients, which check no revocations.
func (e Env) Authn() authn.Env { return authn.Env{Now: e.Now, Rand: e.Rand, Log: e.Log} }
