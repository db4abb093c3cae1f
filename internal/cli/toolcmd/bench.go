package toolcmd

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/loadgen"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/gctune"
)

// NewBench returns the command `holdfast bench`.
func NewBench() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure the throughput and latency of an etcd v3 endpoint",
		Long: `Benchmark an etcd v3 endpoint of Holdfast or etcd, and report its throughput and
latency. If the server runs on this host, the server's resource usage is also
reported.

Without --rate, the benchmark is a closed loop: each client sends a request,
waits for the response, and then sends the next request. A stalled server
receives fewer requests, so the reported latency understates stalls (coordinated
omission).

With --rate, the benchmark is an open loop: requests are scheduled at that rate,
and latency is measured from the scheduled time. The reported latency therefore
includes server stalls. The report shows how many requests started late because
all clients or this host were busy. Requests that could not be started at all
count as failed.

Failures are counted by error type, and their latency is reported separately.
The benchmark does not retry failed requests. However, gRPC transparently
retries requests that were never sent or that the server did not process.
Responses are validated whenever the expected result is known. The exit code is
1 if a response was incorrect or no request succeeded.

Server statistics are read from /proc, for --server-pid or for the processes
that listen on the loopback endpoints. "Bytes to storage" is the number of bytes
that a process submitted to the storage layer, and is always 0 on tmpfs. A load
generator on the same machine competes with the server for CPU. For local
benchmarks, CPU time per request is more meaningful than throughput.

Each key consists of --prefix, the workload name, a slash and digits. The keys
are deleted at the end unless --keep is set. Benchmark writes are persisted and
count against quotas until they are compacted. A run therefore uses at most half
of the room below 80% of the store's quota, and of its prefix's quota. It then
stops early, and says so.`,
		Example: `  # Run 64 clients for 10 seconds against the cluster of the current context.
  holdfast bench put

  # Send 2000 requests per second, regardless of how fast the server responds.
  holdfast bench put --rate 2000

  # Measure the latency of a single client.
  holdfast bench range --clients 1 --total 10000

  # Measure another endpoint, in this case without TLS.
  holdfast bench put --endpoints http://127.0.0.1:2379`,
	}
	lease := &cobra.Command{
		Use: "lease", Short: "Benchmark lease operations",
		Example: "  holdfast bench lease expire --leases 10000 --ttl 5",
	}
	for _, b := range []benchLoad{benchLeaseGrant, benchLeaseKeepAlive, benchLeaseRevoke, benchLeaseExpire} {
		lease.AddCommand(newBenchLoad(b))
	}
	for _, b := range []benchLoad{benchPut, benchRange, benchList, benchMixed, benchCAS, benchLarge, benchWatch, benchKubernetes} {
		cmd.AddCommand(newBenchLoad(b))
	}
	cmd.AddCommand(lease, newBenchLoad(benchConnect), newBenchFloor())
	cmdutil.Suggest(cmd, "k8s", "bench kubernetes")
	return cmd
}

// benchRun holds the flags of one benchmark run.
type benchRun struct {
	loadgen.Options
	target   cmdutil.Target
	output   string
	progress bool
}

// newBenchLoad returns the command for one workload.
func newBenchLoad(b benchLoad) *cobra.Command {
	r := &benchRun{Load: b.load}
	cmd := &cobra.Command{
		Use: b.use, Short: b.short, Long: b.long, Args: cobra.NoArgs,
		Example: "  holdfast bench " + b.example,
		RunE:    func(cmd *cobra.Command, _ []string) error { return r.run(cmd) },
	}
	f := cmd.Flags()
	r.target.AddFlags(cmd)
	f.IntVar(&r.Clients, "clients", 0, "number of concurrent clients; with --rate, the maximum number of requests in flight (default 64, or 1000 with --rate)")
	f.IntVar(&r.Conns, "conns", 0, "number of connections that the clients share (default: one per 8 clients, at most 100)")
	f.Float64Var(&r.Rate, "rate", b.rate, "target request rate per second for an open-loop benchmark, or 0 for a closed loop")
	cmdutil.DurationVar(f, &r.Timeout, "timeout", 5*time.Second, "timeout for each request")
	f.StringVar(&r.Prefix, "prefix", "holdfast-bench/", "prefix for all keys that the benchmark uses")
	f.BoolVar(&r.Keep, "keep", false, "do not delete the written keys")
	f.BoolVar(&r.IgnoreQuota, "ignore-quota", false, "keep writing near a quota, which can stop the writes of all clients")
	f.IntSliceVar(&r.ServerPIDs, "server-pid", nil, "PID of a local process whose CPU, memory and disk writes are reported; may be repeated (default: the processes that listen on loopback endpoints)")
	f.Uint64Var(&r.Seed, "seed", 0, "seed for choosing keys and values (default: random)")
	cmdutil.AddOutputFlag(cmd, &r.output)
	f.BoolVar(&r.progress, "progress", false, "print progress every second, even if stderr is not a terminal")
	if !b.once {
		cmdutil.DurationVar(f, &r.Length, "duration", 10*time.Second, "length of the measurement phase")
		f.Int64Var(&r.Total, "total", 0, "number of requests to measure, without a time limit (instead of --duration)")
		cmdutil.DurationVar(f, &r.WarmUp, "warmup", 2*time.Second, "length of the warm-up phase, which is excluded from the results")
	}
	b.flags(f, &r.Options)
	return cmd
}

func (r *benchRun) run(cmd *cobra.Command) error {
	if err := r.applyDefaults(cmd.Flags()); err != nil {
		return err
	}
	out, progress := cmd.OutOrStdout(), newBenchProgress(cmd.ErrOrStderr(), r.progress)
	report, err := loadgen.Run(cmd.Context(), r.Options, progress.show)
	progress.end()
	if err != nil && cmd.Context().Err() != nil {
		return fmt.Errorf("%w before there were results", cmdutil.ErrInterrupted)
	}
	if err != nil {
		return explainBench(err)
	}
	if r.output == "json" {
		err = cmdutil.PrintJSON(out, report)
	} else {
		err = report.Table(out)
	}
	if err != nil {
		return err
	}
	if report.Failed() && report.StoppedEarly != "" {
		return fmt.Errorf("the benchmark stopped early without a valid result: %s", report.StoppedEarly)
	}
	if report.Failed() {
		return errors.New("no request succeeded, or a response was incorrect: see the failures above")
	}
	return nil
}

// applyDefaults sets the defaults that depend on other flags or on the endpoints.
func (r *benchRun) applyDefaults(f *pflag.FlagSet) error {
	r.SharedPrefix = f.Changed("prefix")
	if f.Changed("compact-interval") && !r.Compact {
		return cmdutil.UsageError(errors.New("--compact-interval requires --compact"))
	}
	c, err := r.target.Resolve()
	if err == nil && c.Local() && r.target.WithEnvironment().Endpoints == "" { // measure what clients get, including TLS
		c, err = r.target.ResolveNetwork()
	}
	if err != nil {
		return err
	}
	r.Endpoints = c.Endpoints
	r.PrefixQuotas = r.listQuotas
	for _, e := range c.Endpoints {
		if !strings.HasPrefix(e, "https://") {
			continue
		}
		if r.TLS, err = authn.OutboundConfig(cmdutil.OutboundTLS(c), cmdutil.ClientEnv()); err != nil {
			return err
		}
		break
	}
	if r.Clients == 0 && !f.Changed("clients") {
		r.Clients = 64
		if r.Rate > 0 {
			r.Clients = 1000
		}
	}
	if r.Conns == 0 && !f.Changed("conns") {
		r.Conns = min(max(r.Clients/8, 1), 100)
	}
	switch {
	case r.Leases > 0 && f.Lookup("duration") == nil:
		r.Total = int64(r.Leases)
	case r.Total > 0 && !f.Changed("duration"):
		r.Length = 0
	}
	if !f.Changed("seed") {
		var seed [8]byte
		if _, err := rand.Read(seed[:]); err != nil {
			return err
		}
		r.Seed = binary.LittleEndian.Uint64(seed[:])
	}
	for _, pid := range r.ServerPIDs {
		if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err != nil {
			return cmdutil.UsageError(fmt.Errorf("--server-pid %d: no such process", pid))
		}
	}
	if err := r.Validate(); err != nil {
		return cmdutil.UsageError(err)
	}
	return nil
}

// listQuotas returns the quotas of the prefixes of etcd keys. etcd has none.
func (r *benchRun) listQuotas(ctx context.Context) ([]loadgen.Quota, error) {
	list, err := api.ListQuotas.Call(ctx, &r.target, api.None{})
	if errors.Is(err, admintypes.ErrNoRoute) {
		return nil, nil
	}

	var quotas []loadgen.Quota
	for _, q := range list.Quotas {
		if q.Keyspace == admintypes.KeyspaceEtcd {
			quotas = append(quotas, loadgen.Quota{Prefix: q.Prefix, Limit: q.Limit, Used: q.Used})
		}
	}
	return quotas, err
}

// explainBench adds a hint to common errors.
func explainBench(err error) error {
	text := err.Error()
	for _, h := range []struct{ part, hint string }{
		{"connection refused", "check that the member is running and that this is its client port (2379 by default)"},
		{"first record does not look like a TLS handshake", "the port does not use TLS: specify it as http://HOST:PORT"},
		{"error reading server preface", "the port does not accept plaintext: if it uses TLS, specify it as https://HOST:PORT with --cacert, --client-cert and --client-key"},
		{"certificate required", "the port requires a client certificate: use --client-cert and --client-key, or an admin's client context"},
		{"certificate signed by unknown authority", "specify the servers' CA with --cacert"},
		{loadgen.ErrNoRoom.Error(), loadgen.RoomHint},
		{"database space exceeded", loadgen.QuotaHint},
		{"permission denied", "use an admin certificate, which may read and write every key; a client certificate has only the permissions of its user"},
	} {
		if strings.Contains(text, h.part) {
			return cmdutil.WithHint(err, h.hint)
		}
	}
	return err
}

// benchProgress shows the progress of a run. On a terminal, benchProgress updates a single line. On
// other outputs, benchProgress prints a line at the start of each phase and, with --progress, one
// line per second.
type benchProgress struct {
	w           io.Writer
	terminal    bool
	everySecond bool
	lineOpen    bool // the terminal line has no newline yet
}

func newBenchProgress(w io.Writer, each bool) *benchProgress {
	f, ok := cmdutil.OutputFile(w)
	return &benchProgress{w: w, terminal: ok && cmdutil.IsTerminal(f), everySecond: each}
}

func (b *benchProgress) show(p loadgen.Progress) {
	if p.Elapsed == 0 {
		b.end()
		fmt.Fprintf(b.w, "%s\n", p.Phase)
		return
	}
	line := fmt.Sprintf("%s %4.0f s  %9.0f/s  p50 %s  p99 %s  failed %d", p.Phase, p.Elapsed.Seconds(), p.PerSecond, formatMillis(p.P50), formatMillis(p.P99), p.Failed)
	switch {
	case b.terminal:
		fmt.Fprintf(b.w, "\r%-78s", line)
		b.lineOpen = true
	case b.everySecond:
		fmt.Fprintln(b.w, line)
	}
}

// end terminates the progress line on a terminal.
func (b *benchProgress) end() {
	if b.lineOpen {
		fmt.Fprintln(b.w)
		b.lineOpen = false
	}
}

// formatMillis formats a duration in milliseconds.
func formatMillis(d time.Duration) string { return fmt.Sprintf("%.2f ms", float64(d)/1e6) }

func newBenchFloor() *cobra.Command {
	var listen, cert, key, ca string
	var size int
	cmd := &cobra.Command{
		Use:   "floor",
		Short: "Run a no-op etcd endpoint as a baseline for benchmarks",
		Long: `Run a no-op endpoint that responds to etcd put and range requests. The endpoint
does not store keys, and every range request returns the same value. Use the
endpoint as a baseline to separate the per-request overhead of grpc-go from the
cost of the storage layer.

The endpoint does not support counts, lists, transactions or watches. "bench
put", "bench range" and "bench mixed" work, but other workloads report incorrect
responses.`,
		Args: cobra.NoArgs,
		Example: `  holdfast bench floor --listen 127.0.0.1:9999 &
  holdfast bench put --endpoints http://127.0.0.1:9999`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if (cert == "") != (key == "") || ca != "" && cert == "" {
				return cmdutil.UsageError(errors.New("--cert and --key must be specified together, and --client-ca requires both"))
			}
			if _, _, err := net.SplitHostPort(listen); err != nil || strings.Contains(listen, "/") {
				return cmdutil.UsageError(fmt.Errorf("--listen %q: expected HOST:PORT, such as 127.0.0.1:9999", listen))
			}
			return runFloor(cmd, listen, size, func() (string, string, string) { return cert, key, ca })
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", "127.0.0.1:9999", "HOST:PORT")
	f.StringVar(&cert, "cert", "", "path to the server certificate file (default: no TLS)")
	f.StringVar(&key, "key", "", "private key of the server certificate")
	f.StringVar(&ca, "client-ca", "", "CA for verifying client certificates (default: no client certificate is required)")
	cmdutil.SizeVar(f, &size, "value-size", 256, "size of the value that every range request returns")
	return cmd
}

func runFloor(cmd *cobra.Command, listen string, size int, files func() (cert, key, ca string)) error {
	cert, key, ca := files()
	l, err := (&net.ListenConfig{}).Listen(cmd.Context(), "tcp", listen)
	if err != nil {
		return err
	}
	serve := func(ctx context.Context) error { return loadgen.ServeFloor(ctx, l, nil, size) }
	if cert != "" {
		config, err := loadgen.FloorTLS(cert, key, ca)
		if err != nil {
			return errors.Join(err, l.Close())
		}
		serve = func(ctx context.Context) error { return loadgen.ServeFloor(ctx, l, config, size) }
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "serving a no-op endpoint on %s; it stores nothing\n", l.Addr())
	defer gctune.Pace()() // use the same GC settings as a member
	return serve(cmd.Context())
}
