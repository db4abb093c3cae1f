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
		Long: `Put load on an endpoint with the etcd v3 API (of Holdfast, or of etcd itself) and measure throughput and latency. If the
server's processes run on this host, their resource use is measured too.

There are two kinds of loops. Without --rate the loop is closed: each of --clients sends a request, waits for the answer, and
sends the next one. So a server that stalls gets fewer requests, and only a few of them show the stall in their latency. With
--rate the loop is open: requests are due at that rate, and the latency of each counts from the moment it was due. So all
requests that are due during a stall show it. The output says how many requests started late because all --clients, or this
host, were busy; requests that could not be started at all count as failed.

Failures are counted by kind, and their latency is shown separately; failed requests are not retried. (gRPC itself retries a
request that never left this process, or that the server has not processed.) Answers are checked as far as the load knows the
right ones. The exit code is 1 if an answer was wrong or no request succeeded.

The figures of the server come from /proc, for the processes that listen on the loopback addresses among the endpoints, or for
--server-pid. Bytes to storage are those that a process has given to the kernel to write; they are 0 on a tmpfs. If the load
generator runs on the same machine, it uses part of the processors: then CPU per request says more than throughput.

The keys are --prefix, the name of the load, a slash and digits. They are deleted at the end, unless --keep is given. The writes
are real, and count against the quota until they are compacted: on a cluster in use, watch its quota and its other clients.`,
		Example: `  # Run 64 clients for 10 seconds against the cluster of the current context.
  holdfast bench put

  # Send 2000 requests per second, whatever becomes of them.
  holdfast bench put --rate 2000

  # Measure the latency of a single client.
  holdfast bench range --clients 1 --total 10000

  # Measure any other endpoint, here without TLS.
  holdfast bench put --endpoints http://127.0.0.1:2379`,
	}
	lease := &cobra.Command{
		Use: "lease", Short: "Leases: grant, keep alive, revoke, expire",
		Example: "  holdfast bench lease expire --leases 10000 --ttl 5",
	}
	for _, b := range []benchLoad{benchLeaseGrant, benchLeaseKeepAlive, benchLeaseRevoke, benchLeaseExpire} {
		lease.AddCommand(newBenchLoad(b))
	}
	for _, b := range []benchLoad{benchPut, benchRange, benchList, benchMixed, benchCAS, benchLarge, benchWatch} {
		cmd.AddCommand(newBenchLoad(b))
	}
	cmd.AddCommand(lease, newBenchLoad(benchConnect), newBenchFloor())
	return cmd
}

// benchRun is one command line.
type benchRun struct {
	loadgen.Options
	target   cmdutil.Target
	output   string
	progress bool
}

// newBenchLoad makes the command of one load.
func newBenchLoad(b benchLoad) *cobra.Command {
	r := &benchRun{Options: loadgen.Options{Load: b.load}}
	cmd := &cobra.Command{
		Use: b.use, Short: b.short, Long: b.long, Args: cobra.NoArgs,
		Example: "  holdfast bench " + b.example,
		RunE:    func(cmd *cobra.Command, _ []string) error { return r.run(cmd) },
	}
	f := cmd.Flags()
	r.target.AddFlags(cmd)
	f.IntVar(&r.Clients, "clients", 0, "number of clients at the same time; with --rate, the maximum of running requests (default 64; with --rate 1000)")
	f.IntVar(&r.Conns, "conns", 0, "number of connections that the clients share (default: one for 8 clients, at most 100)")
	f.Float64Var(&r.Rate, "rate", 0, "requests a second, in an open loop (default: a closed loop)")
	cmdutil.DurationVar(f, &r.Timeout, "timeout", 5*time.Second, "time after which a request counts as failed")
	f.StringVar(&r.Prefix, "prefix", "holdfast-bench/", "prefix of all keys of a run")
	f.BoolVar(&r.Keep, "keep", false, "do not delete the written keys")
	f.IntSliceVar(&r.ServerPIDs, "server-pid", nil, "local process whose CPU, memory and writes are shown; may be repeated (default: those that listen on loopback endpoints)")
	f.Uint64Var(&r.Seed, "seed", 0, "seed for the choice of keys and values (default: a new one each time)")
	cmdutil.AddOutputFlag(cmd, &r.output)
	f.BoolVar(&r.progress, "progress", false, "print a line each second, also if stderr is not a terminal")
	if !b.once {
		cmdutil.DurationVar(f, &r.Length, "duration", 10*time.Second, "length of the measurement")
		f.Int64Var(&r.Total, "total", 0, "number of requests to measure, however long it takes (instead of --duration)")
		cmdutil.DurationVar(f, &r.WarmUp, "warmup", 2*time.Second, "length of the same load before the measurement, which is not in the figures")
	}
	b.flags(f, &r.Options)
	return cmd
}

func (r *benchRun) run(cmd *cobra.Command) error {
	if err := r.fill(cmd.Flags()); err != nil {
		return err
	}
	out, progress := cmd.OutOrStdout(), newBenchProgress(cmd.ErrOrStderr(), r.progress)
	report, err := loadgen.Run(cmd.Context(), r.Options, progress.show)
	progress.end()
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
	if report.Failed() {
		return errors.New("no request succeeded, or an answer was wrong: see the failures above")
	}
	return nil
}

// fill sets the defaults that depend on other flags or on the endpoints.
func (r *benchRun) fill(f *pflag.FlagSet) error {
	c, err := r.target.Resolve()
	if err != nil {
		return err
	}
	r.Endpoints = c.Endpoints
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

// explainBench adds a hint to common errors.
func explainBench(err error) error {
	text := err.Error()
	for _, h := range []struct{ part, hint string }{
		{"connection refused", "nobody listens there: is the member running, and is this its client port (2379 by default)?"},
		{"first record does not look like a TLS handshake", "the port speaks plain text: give it as http://HOST:PORT"},
		{"error reading server preface", "the port does not answer in plain text: if it speaks TLS, give it as https://HOST:PORT with --cacert, --cert and --key"},
		{"certificate required", "the port wants a client certificate: --cert and --key, or the context of an admin"},
		{"certificate signed by unknown authority", "give the CA of the servers with --cacert"},
		{"database space exceeded", loadgen.QuotaHint},
		{"permission denied", "an admin's certificate may read and write every key; a client's certificate has only the rights of its user"},
	} {
		if strings.Contains(text, h.part) {
			return cmdutil.WithHint(err, h.hint)
		}
	}
	return err
}

// benchProgress shows the progress of a run: on a terminal one line that is overwritten, otherwise a line when a phase begins, and with
// --progress one each second.
type benchProgress struct {
	w        io.Writer
	terminal bool
	each     bool
	open     bool // the line on the terminal is not finished
}

func newBenchProgress(w io.Writer, each bool) *benchProgress {
	f, ok := cmdutil.OutputFile(w)
	return &benchProgress{w: w, terminal: ok && cmdutil.IsTerminal(f), each: each}
}

func (b *benchProgress) show(p loadgen.Progress) {
	if p.Elapsed == 0 {
		b.end()
		fmt.Fprintf(b.w, "%s\n", p.Phase)
		return
	}
	line := fmt.Sprintf("%s %4.0f s  %9.0f/s  p50 %s  p99 %s  failed %d", p.Phase, p.Elapsed.Seconds(), p.PerSecond, short(p.P50), short(p.P99), p.Failed)
	switch {
	case b.terminal:
		fmt.Fprintf(b.w, "\r%-78s", line)
		b.open = true
	case b.each:
		fmt.Fprintln(b.w, line)
	}
}

// end finishes the line that is overwritten.
func (b *benchProgress) end() {
	if b.open {
		fmt.Fprintln(b.w)
		b.open = false
	}
}

// short prints a duration in milliseconds.
func short(d time.Duration) string { return fmt.Sprintf("%.2f ms", float64(d)/1e6) }

func newBenchFloor() *cobra.Command {
	var listen, cert, key, ca string
	var size int
	cmd := &cobra.Command{
		Use:   "floor",
		Short: "Serve an empty gRPC endpoint, to compare real servers with",
		Long: `Serve an endpoint that answers puts and ranges of the etcd API but does nothing: it stores no keys, and every range returns
the same value. Its cost per request is the minimum for any server on grpc-go; what a real server needs above that is the cost
of the store.

It cannot count, list, compare or watch: "bench put", "bench range" and "bench mixed" work, other loads report wrong answers.`,
		Args: cobra.NoArgs,
		Example: `  holdfast bench floor --listen 127.0.0.1:9999 &
  holdfast bench put --endpoints http://127.0.0.1:9999`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if (cert == "") != (key == "") || ca != "" && cert == "" {
				return cmdutil.UsageError(errors.New("--cert and --key go together, and --client-ca needs both"))
			}
			if _, _, err := net.SplitHostPort(listen); err != nil || strings.Contains(listen, "/") {
				return cmdutil.UsageError(fmt.Errorf("--listen %q: give HOST:PORT, such as 127.0.0.1:9999", listen))
			}
			return runFloor(cmd, listen, size, func() (string, string, string) { return cert, key, ca })
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", "127.0.0.1:9999", "HOST:PORT")
	f.StringVar(&cert, "cert", "", "server certificate (default: plain text)")
	f.StringVar(&key, "key", "", "its key")
	f.StringVar(&ca, "client-ca", "", "CA that must have issued the client certificates (default: clients need none)")
	cmdutil.SizeVar(f, &size, "value-size", 256, "bytes of the value that every range returns")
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
	fmt.Fprintf(cmd.ErrOrStderr(), "an empty endpoint on %s; it stores nothing\n", l.Addr())
	defer gctune.Pace()() // as a member does
	return serve(cmd.Context())
}
