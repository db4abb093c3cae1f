package loadgen

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Workload names.
const (
	LoadPut            = "put"
	LoadRange          = "range"
	LoadList           = "list"
	LoadMixed          = "mixed"
	LoadCAS            = "cas"
	LoadLarge          = "large"
	LoadWatch          = "watch"
	LoadKubernetes     = "kubernetes"
	LoadLeaseGrant     = "lease-grant"
	LoadLeaseKeepAlive = "lease-keepalive"
	LoadLeaseRevoke    = "lease-revoke"
	LoadLeaseExpire    = "lease-expire"
	LoadConnect        = "connect"
)

// Options configures a run. Clients, Conns and the numeric parameters of the selected workload must
// be nonzero. Defaults are set by the command-line flags, where users can see them.
type Options struct {
	Load      string
	Endpoints []string    // http or https URLs, or HOST:PORT for http; connections are spread across them
	TLS       *tls.Config // for https endpoints

	Clients int           // number of clients; in an open loop, the maximum number of concurrent requests
	Conns   int           // connections that the clients share
	Rate    float64       // open-loop requests per second; 0 selects a closed loop
	WarmUp  time.Duration // duration of the unreported run before the measurement
	Length  time.Duration // duration of the measurement; 0 means use Total
	Total   int64         // number of requests to measure; 0 means use Length
	Timeout time.Duration // per-request timeout

	Prefix       string  // prefix of all keys
	SharedPrefix bool    // other clients may have keys under Prefix
	Keep         bool    // do not delete the keys at the end
	Keys         int     // size of the key space
	ValueSize    int     // value size in bytes
	Limit        int     // keys per page (list, kubernetes)
	KeysOnly     bool    // request no values (list)
	SkipCount    bool    // do not count the keys before each list (list)
	ReadRatio    float64 // fraction of reads, 0 to 1 (mixed, large)
	Serializable bool    // use serializable instead of linearizable reads
	Watchers     int     // number of watchers (watch)
	Groups       int     // number of prefixes to spread watchers and writes across (watch)
	Leases       int     // number of leases (lease-keepalive, lease-revoke, lease-expire)
	TTL          int64   // lease TTL in seconds

	ProgressInterval time.Duration // time between the progress requests of each watch (kubernetes)
	Compact          bool          // compact the history of all keys in the store periodically (kubernetes)
	CompactInterval  time.Duration // time between compactions

	IgnoreQuota bool // write without regard to quotas
	// PrefixQuotas, if set, returns the quotas of prefixes, which only Holdfast has.
	PrefixQuotas func(context.Context) ([]Quota, error)

	ServerPIDs []int  // local processes to report resource usage for; nil selects the processes that listen on loopback endpoints
	Seed       uint64 // for random keys and values

	settle time.Duration // overrides settleTimeout in tests if nonzero
}

// requestLimit is the largest ValueSize that Validate accepts. The limit is below gRPC's message
// size limit and above etcd's request size limit.
const requestLimit = 64 << 20

// Validate returns an error if the options are invalid. Errors refer to options by their flag
// names.
func (o *Options) Validate() error {
	if len(o.Endpoints) == 0 {
		return errors.New("no endpoint specified")
	}
	for _, e := range o.Endpoints {
		if _, _, err := parseEndpoint(e); err != nil {
			return err
		}
	}
	loops := []struct {
		wrong bool
		text  string
	}{
		{o.Clients < 1, "--clients must be at least 1"},
		{o.Conns < 1, "--conns must be at least 1"},
		{o.Rate < 0 || math.IsNaN(o.Rate), "--rate must be a non-negative number"},
		{o.Rate > 5e6, "--rate must not exceed 5,000,000 per second"},
		{o.Length < 0 || o.WarmUp < 0, "--duration and --warmup must not be negative"},
		{o.Total < 0, "--total must not be negative"},
		{o.Length == 0 && o.Total == 0, "specify --duration or --total"},
		{o.Length > 0 && o.Total > 0, "specify --duration or --total, not both"},
		{o.Timeout <= 0, "--timeout must be positive"},
		{o.Timeout > maxLatency, fmt.Sprintf("--timeout must not exceed %v, the longest latency that can be recorded", maxLatency)},
	}
	for _, l := range loops {
		if l.wrong {
			return errors.New(l.text)
		}
	}
	return o.validateLoad()
}

func (o *Options) validateLoad() error {
	keys := []string{LoadPut, LoadRange, LoadList, LoadMixed, LoadCAS, LoadLarge, LoadWatch}
	leases := []string{LoadLeaseGrant, LoadLeaseKeepAlive, LoadLeaseRevoke, LoadLeaseExpire}
	prepared := []string{LoadLeaseKeepAlive, LoadLeaseRevoke, LoadLeaseExpire}
	is := func(names []string) bool { return slices.Contains(names, o.Load) }
	switch {
	case o.Prefix == "":
		return errors.New("--prefix must not be empty, because the benchmark writes and deletes keys under it")
	case o.Load == LoadKubernetes:
		return o.validateKubernetes()
	case !is(keys) && !is(leases) && o.Load != LoadConnect:
		return fmt.Errorf("unknown workload %q", o.Load)
	case is(keys) && (o.Keys < 1 || o.Keys > maxKeys):
		return fmt.Errorf("--keys must be between 1 and %d", maxKeys)
	case is(keys) && (o.ValueSize < minValue || o.ValueSize > requestLimit):
		return fmt.Errorf("--value-size must be between %d and %d", minValue, requestLimit)
	case o.Load == LoadList && o.Limit < 1:
		return errors.New("--limit must be at least 1")
	case o.ReadRatio < 0 || o.ReadRatio > 1:
		return errors.New("--read-ratio must be between 0 and 1")
	case o.Load == LoadWatch && (o.Watchers < 1 || o.Groups < 1 || o.Groups > o.Watchers):
		return errors.New("--watchers must be at least 1, and --groups must be between 1 and --watchers")
	case is(leases) && o.TTL < 1:
		return errors.New("--ttl must be at least 1 second")
	case is(prepared) && (o.Leases < 1 || o.Leases > maxKeys):
		return fmt.Errorf("--leases must be between 1 and %d", maxKeys)
	case (o.Load == LoadLeaseExpire || o.Load == LoadLeaseRevoke) && (o.WarmUp != 0 || o.Length != 0 || o.Total != int64(o.Leases)):
		return errors.New("this workload does not support --warmup or --duration, because each lease is used only once")
	}
	return nil
}

// maxObjects limits the keys of the Kubernetes workload, which keeps a revision for each in memory.
const maxObjects = 10_000_000

func (o *Options) validateKubernetes() error {
	switch {
	case o.Keys < 1 || o.Keys > maxObjects:
		return fmt.Errorf("--keys must be between 1 and %d", maxObjects)
	case o.Limit < 1:
		return errors.New("--limit must be at least 1")
	case o.ProgressInterval <= 0:
		return errors.New("--watch-progress-interval must be positive")
	case o.Compact && o.CompactInterval <= 0:
		return errors.New("--compact-interval must be positive")
	case o.Compact && o.Length > 0 && o.Length <= o.CompactInterval:
		return fmt.Errorf("with --compact, --duration must be longer than --compact-interval (%v)", o.CompactInterval)
	}
	return nil
}

// parseEndpoint returns HOST:PORT and whether the endpoint uses TLS.
func parseEndpoint(e string) (address string, secure bool, err error) {
	if !strings.Contains(e, "://") {
		e = "http://" + e
	}
	u, err := url.Parse(e)
	if err != nil {
		return "", false, err
	}
	if u.Scheme != "http" && u.Scheme != "https" {
		return "", false, fmt.Errorf("endpoint %s: the scheme must be http or https", e)
	}
	if _, _, err := net.SplitHostPort(u.Host); err != nil {
		return "", false, fmt.Errorf("endpoint %s: %w", e, err)
	}
	return u.Host, u.Scheme == "https", nil
}
