package toolcmd

import (
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/loadgen"
)

// benchLoad is the command of one load.
type benchLoad struct {
	load, use, short, long string
	example                string // the command line after "holdfast bench"
	once                   bool   // it ends when all leases are used
	flags                  func(f *pflag.FlagSet, o *loadgen.Options)
}

func benchKeys(f *pflag.FlagSet, o *loadgen.Options, keys, size int) {
	f.IntVar(&o.Keys, "keys", keys, "number of keys; each request uses a random one")
	cmdutil.SizeVar(f, &o.ValueSize, "value-size", size, "bytes of a value; they do not compress")
}

func benchSerializable(f *pflag.FlagSet, o *loadgen.Options) {
	f.BoolVar(&o.Serializable, "serializable", false, "read the state of the called member, which may be old (default: linearizable)")
}

func benchTTL(f *pflag.FlagSet, o *loadgen.Options, ttl int64) {
	f.Int64Var(&o.TTL, "ttl", ttl, "of the leases, in seconds")
}

var benchPut = benchLoad{
	load: loadgen.LoadPut, use: "put", short: "Puts",
	example: "put --rate 2000 --duration 30s",
	long:    `Puts: each request writes one of --keys with a value of --value-size bytes.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
	},
}

var benchRange = benchLoad{
	load: loadgen.LoadRange, use: "range", short: "Reads of single keys",
	example: "range --clients 1 --total 10000",
	long: `Reads of single keys, linearizable or with --serializable. The keys are written first. A key that is not found, or has a value of
another size, is a wrong answer.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
		benchSerializable(f, o)
	},
}

var benchList = benchLoad{
	load: loadgen.LoadList, use: "list", short: "Lists in pages, and counts",
	example: "list --keys 100000 --limit 500",
	long: `Lists in pages, as Kubernetes reads them: first a count of all keys, then pages of --limit keys, all at the revision of the
count, each starting after the last key of the previous one. A page is one request; counts are measured separately. The keys
are written first. If the pages together do not have as many keys as were counted, that is a wrong answer.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
		f.IntVar(&o.Limit, "limit", 500, "keys of a page")
		benchSerializable(f, o)
	},
}

var benchMixed = benchLoad{
	load: loadgen.LoadMixed, use: "mixed", short: "Reads and puts of single keys",
	example: "mixed --read-ratio 0.9",
	long:    `Reads and puts of single keys, mixed in a ratio and measured separately. The keys are written first.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 10_000, 256)
		f.Float64Var(&o.ReadRatio, "read-ratio", 0.75, "share of reads, 0 to 1")
		benchSerializable(f, o)
	},
}

var benchCAS = benchLoad{
	load: loadgen.LoadCAS, use: "cas", short: "Contended compare-and-swap",
	example: "cas --keys 4 --clients 16",
	long: `Contended compare-and-swap: many clients change a few keys, each with a transaction that writes only if the key has not changed
since the client last read it. Otherwise the transaction returns the present value, and the client tries again at once. A success
counts as one request with the latency of all its attempts; the further attempts are also counted separately.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 4, 256)
	},
}

var benchLarge = benchLoad{
	load: loadgen.LoadLarge, use: "large", short: "Large values, written and read",
	example: "large --value-size 512KiB --clients 4",
	long: `Large values: half puts, half reads. etcd and Holdfast refuse requests over 1.5 MiB by default (--max-request-bytes), which then shows
as failures.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 32, 1<<20)
		f.Float64Var(&o.ReadRatio, "read-ratio", 0.5, "share of reads, 0 to 1")
		benchSerializable(f, o)
	},
}

var benchWatch = benchLoad{
	load: loadgen.LoadWatch, use: "watch", short: "Watchers that receive writes",
	example: "watch --watchers 1000 --rate 200",
	long: `Watch fan-out: puts, and watchers that receive each of them. The latency of a delivery is the time from sending the put until the
watcher has the event, so it includes the write. --clients, --conns and --rate apply to the puts; the watchers share one stream
per connection, as with etcd's own client. With --groups the watchers and the writes are spread over that many prefixes, and each
write is for the watchers of one prefix.

If a watcher receives a write twice, out of order or not at all, that is a wrong answer.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchKeys(f, o, 1000, 256)
		f.IntVar(&o.Watchers, "watchers", 100, "total number of watchers")
		f.IntVar(&o.Groups, "groups", 1, "number of prefixes over which watchers and writes are spread")
	},
}

var benchConnect = benchLoad{
	load: loadgen.LoadConnect, use: "connect", short: "Connections: full handshakes and one request",
	example: "connect --clients 8",
	long: `Connections: each does a full TLS handshake (mutual, if a client certificate is given), reads one key, and ends with a reset, so
that its port is free again at once. "connect" measures all of that, "handshake" only the TLS handshake. Before the measurement,
--conns connections check whether the endpoints answer.`,
	flags: func(*pflag.FlagSet, *loadgen.Options) {},
}

var benchLeaseGrant = benchLoad{
	load: loadgen.LoadLeaseGrant, use: "grant", short: "Leases are granted",
	example: "lease grant --ttl 60",
	long:    `Leases are granted and expire later.`,
	flags:   func(f *pflag.FlagSet, o *loadgen.Options) { benchTTL(f, o, 60) },
}

var benchLeaseKeepAlive = benchLoad{
	load: loadgen.LoadLeaseKeepAlive, use: "keepalive", short: "Leases are kept alive",
	example: "lease keepalive --leases 1000",
	long: `Leases are kept alive: every client renews one lease after the other on its own stream. A lease that has expired before its
renewal is a wrong answer.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchTTL(f, o, 60)
		f.IntVar(&o.Leases, "leases", 1000, "leases in all")
	},
}

var benchLeaseRevoke = benchLoad{
	load: loadgen.LoadLeaseRevoke, use: "revoke", short: "Leases are revoked", once: true,
	example: "lease revoke --leases 10000",
	long:    `Leases with one key each are revoked, until none is left. There is no warm-up.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchTTL(f, o, 600)
		f.IntVar(&o.Leases, "leases", 10_000, "leases in all")
	},
}

var benchLeaseExpire = benchLoad{
	load: loadgen.LoadLeaseExpire, use: "expire", short: "Leases expire", once: true,
	example: "lease expire --leases 10000 --ttl 5",
	long: `Leases expire: each is granted and gets a key, and nobody renews it. "expiry" is the time between the end of the TTL, counted
from the answer to the grant, and the moment when a watcher receives the deletion of the key. It is a wrong answer if a key is
deleted before its TTL has passed since the request for the grant, or if it still exists two minutes after the end.`,
	flags: func(f *pflag.FlagSet, o *loadgen.Options) {
		benchTTL(f, o, 5)
		f.IntVar(&o.Leases, "leases", 10_000, "leases in all")
	},
}
