package toolcmd

import (
	"time"

	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/loadgen"
)

// benchLoad describes the command for one workload.
type benchLoad struct {
	load, use, short, long string
	example                string  // the command line after "holdfast bench"
	once                   bool    // the workload ends when all leases are used
	rate                   float64 // the default of --rate, or 0 for a closed loop
	flags                  func(f *pflag.FlagSet, o *loadgen.Options)
}

func benchKeys(f *pflag.FlagSet, o *loadgen.Options, keys, size int) {
	f.IntVar(&o.Keys, "keys", keys, "number of keys; each request uses a random key")
	cmdutil.SizeVar(f, &o.ValueSize, "value-size", size, "size of each value; values are incompressible")
}

func benchSerializable(f *pflag.FlagSet, o *loadgen.Options) {
	f.BoolVar(&o.Serializable, "serializable", false, "use serializable reads, which may return stale data (default: linearizable)")
}

func benchTTL(f *pflag.FlagSet, o *loadgen.Options, ttl int64) {
	f.Int64Var(&o.TTL, "ttl", ttl, "lease TTL in seconds")
}

var benchPut = benchLoad{
	load: loadgen.LoadPut, use: "put", short: "Benchmark puts",
	example: "put --rate 2000 --duration 30s",
	long: `Benchmark puts. Each request writes a value of --value-size bytes to a random
key. --keys specifies the number of keys.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
	},
}

var benchRange = benchLoad{
	load: loadgen.LoadRange, use: "range", short: "Benchmark single-key reads",
	example: "range --clients 1 --total 10000",
	long: `Benchmark single-key reads, which are linearizable unless --serializable is set.
The keys are created before the measurement starts. A missing key, or a value of
the wrong size, counts as an incorrect response.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
		benchSerializable(f, o)
	},
}

var benchList = benchLoad{
	load: loadgen.LoadList, use: "list", short: "Benchmark paginated lists and counts",
	example: "list --keys 100000 --limit 500",
	long: `Benchmark paginated lists, as Kubernetes performs them. A client first counts
all keys, and then reads pages of --limit keys at the revision of the count.
Each page starts after the last key of the previous page.

The keys are created before the measurement starts. Each page is one request,
and counts are measured separately. If the total number of listed keys differs
from the count, the list is reported as an incorrect response.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
		f.IntVar(&o.Limit, "limit", 500, "number of keys per page")
		f.BoolVar(&o.KeysOnly, "keys-only", false, "request the keys without their values")
		f.BoolVar(&o.SkipCount, "skip-count", false, "send no count request; take the count and the revision from the first page")
		benchSerializable(f, o)
	},
}

var benchMixed = benchLoad{
	load: loadgen.LoadMixed, use: "mixed", short: "Benchmark a mix of single-key reads and puts",
	example: "mixed --read-ratio 0.9",
	long: `Benchmark single-key reads and puts, mixed according to --read-ratio and
measured separately. The keys are created before the measurement starts.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
		f.Float64Var(&o.ReadRatio, "read-ratio", 0.75, "fraction of requests that are reads, from 0 to 1")
		benchSerializable(f, o)
	},
}

var benchCAS = benchLoad{
	load: loadgen.LoadCAS, use: "cas", short: "Benchmark compare-and-swap under contention",
	example: "cas --keys 4 --clients 16",
	long: `Benchmark compare-and-swap under contention. Many clients update a few keys.
Each update is a transaction that writes only if the key has not changed since
the last read. On a conflict, the transaction returns the current value, and the
client retries immediately.

A successful update counts as one request whose latency includes all attempts.
Retries are also counted separately.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 4, 256)
	},
}

var benchLarge = benchLoad{
	load: loadgen.LoadLarge, use: "large", short: "Benchmark reads and puts of large values",
	example: "large --value-size 512KiB --clients 4",
	long: `Benchmark large values. By default, the workload is 50% puts and 50% reads. Both
etcd and Holdfast reject requests over 1.5 MiB by default (--max-request-bytes).
Rejected requests are reported as failures.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 32, 1<<20)
		f.Float64Var(&o.ReadRatio, "read-ratio", 0.5, "fraction of requests that are reads, from 0 to 1")
		benchSerializable(f, o)
	},
}

var benchWatch = benchLoad{
	load: loadgen.LoadWatch, use: "watch", short: "Benchmark the delivery of watch events",
	example: "watch --watchers 1000 --rate 200",
	long: `Benchmark watch fan-out: clients put keys, and watchers receive each write.
Delivery latency is the time from sending the put until the watcher receives the
event, including the write latency.

--clients, --conns and --rate apply to the puts. The watchers share one stream
per connection, as in etcd's client. With --groups, the watchers and writes are
spread over the specified number of prefixes. Each write is delivered to the
watchers of one prefix.

An event that is duplicated, out of order or lost counts as an incorrect
response.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 1000, 256)
		f.IntVar(&o.Watchers, "watchers", 100, "total number of watchers")
		f.IntVar(&o.Groups, "groups", 1, "number of prefixes over which watchers and writes are spread")
	},
}

var benchKubernetes = benchLoad{
	load: loadgen.LoadKubernetes, use: "kubernetes", short: "Benchmark the request mix of a Kubernetes API server",
	example: "kubernetes --rate 1000 --duration 1m",
	rate:    500, // a closed loop would write enough to fill the default quota
	long: `Benchmark the requests that a Kubernetes API server sends to its store. The
objects belong to five resources, and their sizes range from 400 bytes to 1 MB.
The objects are created before the measurement starts. By default, the benchmark
sends 500 requests per second. With --rate 0, it runs a closed loop, which can
fill the quota of the cluster within a minute.

Each create, update and delete is a transaction that compares the key's mod
revision, and reads the key if the comparison fails. Clients also read single
objects and paginated lists. Each resource has one watch, which requests
previous values and sends periodic progress requests.

An API server also compacts the store. Compaction permanently discards the
history of ALL keys, including keys outside --prefix, and can cancel the watches
of other clients. The benchmark therefore compacts only if --compact is set. Do
not use --compact on a production cluster.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		f.IntVar(&o.Keys, "keys", 10_000, "total number of objects")
		f.IntVar(&o.Limit, "limit", 500, "number of keys per page")
		cmdutil.DurationVar(f, &o.ProgressInterval, "watch-progress-interval", time.Second, "time between the progress requests of each watch")
		f.BoolVar(&o.Compact, "compact", false, "periodically discard the history of ALL keys in the cluster")
		cmdutil.DurationVar(f, &o.CompactInterval, "compact-interval", 5*time.Minute, "time between compactions; requires --compact")
	},
}

var benchConnect = benchLoad{
	load: loadgen.LoadConnect, use: "connect", short: "Benchmark new connections with full TLS handshakes",
	example: "connect --clients 8",
	long: `Benchmark new connections. Each connection performs a full TLS handshake (mutual
TLS if a client certificate is given) and reads one key. The connection is then
closed with a TCP reset to release the local port immediately.

In the report, "connect" covers all of these steps, and "handshake" covers only
the TLS handshake. Before the measurement, the command opens the number of
connections set by --conns to check that the endpoints respond.`,
	flags: func(*pflag.FlagSet, *loadgen.Options) {},
}

var benchLeaseGrant = benchLoad{
	load: loadgen.LoadLeaseGrant, use: "grant", short: "Benchmark lease grants",
	example: "lease grant --ttl 60",
	long:    `Benchmark lease grants. The leases are not revoked and expire after their TTL.`,
	flags:   func(f *pflag.FlagSet, o *loadgen.Options) { benchTTL(f, o, 60) },
}

var benchLeaseKeepAlive = benchLoad{
	load: loadgen.LoadLeaseKeepAlive, use: "keepalive", short: "Benchmark lease keep-alives",
	example: "lease keepalive --leases 1000",
	long: `Benchmark lease keep-alives. Each client renews leases sequentially on a
dedicated stream. A lease that expires before its renewal counts as an incorrect
response.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchTTL(f, o, 60)
		f.IntVar(&o.Leases, "leases", 1000, "total number of leases")
	},
}

var benchLeaseRevoke = benchLoad{
	load: loadgen.LoadLeaseRevoke, use: "revoke", short: "Benchmark lease revocations", once: true,
	example: "lease revoke --leases 10000",
	long: `Benchmark lease revocations. The command revokes a fixed number of leases, each
with one attached key. There is no warm-up phase.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchTTL(f, o, 600)
		f.IntVar(&o.Leases, "leases", 10_000, "total number of leases")
	},
}

var benchLeaseExpire = benchLoad{
	load: loadgen.LoadLeaseExpire, use: "expire", short: "Measure lease expiration latency", once: true,
	example: "lease expire --leases 10000 --ttl 5",
	long: `Measure lease expiration latency. The command grants each lease, attaches a key,
and lets the lease expire. In the report, "expiry" is the delay between the end
of the TTL and the delivery of the delete event to a watcher. The TTL is
measured from the grant response.

A response counts as incorrect if a key is deleted less than one TTL after the
grant request, or if the key still exists two minutes after the TTL has elapsed.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchTTL(f, o, 5)
		f.IntVar(&o.Leases, "leases", 10_000, "total number of leases")
	},
}
