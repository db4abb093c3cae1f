// Package diagnostics collects the members' files for a support bundle.
//
// Users send a bundle to strangers, so each member removes secrets, keys, prefixes and values before
// its files leave the process; see redact.go. Profiles contain only call stacks and counts.
//
// The member that an admin calls asks the others over the Raft transport, which needs no leader and
// admits only members. Without TLS, any host that reaches the peer port can pose as a member. Such a
// host can already request the whole state, so these files reveal nothing more to it.
package diagnostics

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime/pprof"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Method is the peer call that Collector.Serve answers.
const Method = "node/diagnostics"

const (
	maxFileBytes = 2 << 20
	fileTimeout  = 10 * time.Second // in addition to the duration of the CPU profile
	peerTimeout  = fileTimeout + 5*time.Second
)

var (
	errBusy     = fault.New(fault.Exhausted, "the member is already collecting a support bundle").WithHint("try again in a minute")
	errDuration = fault.New(fault.Invalid, "invalid duration of the CPU profile").WithHint("use at most one minute")
)

// Collector collects one bundle at a time. All exported fields are required.
type Collector struct {
	Member  uint64
	Config  *config.Config
	Members func(context.Context) ([]state.Member, error)
	Status  func(context.Context) (*admintypes.Status, error)
	Metrics prometheus.Gatherer
	Call    func(ctx context.Context, member uint64, method string, payload []byte) ([]byte, error)

	busy sync.Mutex
}

// Collect returns the files of all members. The caller must have checked the permission.
func (c *Collector) Collect(ctx context.Context, req admintypes.DiagnosticsRequest) (out admintypes.Diagnostics, err error) {
	cpu, err := c.begin(req)
	if err != nil {
		return out, err
	}
	defer c.busy.Unlock()
	members, err := c.Members(ctx)
	if err != nil {
		return out, err
	}
	out = admintypes.Diagnostics{Member: admintypes.HexID(c.Member), Members: make([]admintypes.MemberDiagnostics, len(members))}
	ctx, cancel := context.WithTimeout(ctx, cpu+peerTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for i, peer := range members {
		m := &out.Members[i]
		m.ID, m.Name = admintypes.HexID(peer.ID), peer.Name
		asking.Go(func() {
			if peer.ID == c.Member {
				m.Files = c.ownFiles(ctx, cpu)
			} else if files, err := c.filesOf(ctx, peer.ID, req); err != nil {
				m.Error = explain(err)
			} else {
				m.Files = files
			}
		})
	}
	asking.Wait()
	return out, nil
}

// Serve answers another member.
func (c *Collector) Serve(ctx context.Context, _ policy.Principal, payload []byte) ([]byte, error) {
	var req admintypes.DiagnosticsRequest
	if err := json.Unmarshal(payload, &req); err != nil {
		return nil, errDuration
	}
	cpu, err := c.begin(req)
	if err != nil {
		return nil, err
	}
	defer c.busy.Unlock()
	return json.Marshal(c.ownFiles(ctx, cpu))
}

// begin returns the duration of the CPU profile. Unless it fails, the caller must unlock c.busy.
func (c *Collector) begin(req admintypes.DiagnosticsRequest) (time.Duration, error) {
	if req.CPUProfileMillis < 0 || req.CPUProfileMillis > admintypes.MaxCPUProfile.Milliseconds() {
		return 0, errDuration
	}
	if !c.busy.TryLock() {
		return 0, errBusy
	}
	return time.Duration(req.CPUProfileMillis) * time.Millisecond, nil
}

func (c *Collector) filesOf(ctx context.Context, member uint64, req admintypes.DiagnosticsRequest) (files []admintypes.DiagnosticFile, err error) {
	payload, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	answer, err := c.Call(ctx, member, Method, payload)
	if err == nil {
		err = json.Unmarshal(answer, &files)
	}
	return files, err
}

// explain returns the reason why a member or a file is missing.
func explain(err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "the member did not respond in time"
	case fault.From(err).Kind == fault.Unsupported:
		return "the member runs an earlier release"
	}
	return string(withoutURLPaths([]byte(err.Error())))
}

// source writes the content of one file.
type source struct {
	name  string
	write func(context.Context, io.Writer) error
	text  bool // the content may quote URLs
}

// ownFiles produces this member's files concurrently. It does not wait for a source that hangs,
// because the profiles of a deadlocked member matter most.
func (c *Collector) ownFiles(ctx context.Context, cpu time.Duration) (files []admintypes.DiagnosticFile) {
	sources := []source{
		{"status.json", c.writeStatus, true},
		{"metrics.txt", c.writeMetrics, true},
		{"config.json", func(_ context.Context, w io.Writer) error { return writeJSON(w, settingsOf(c.Config)) }, true},
		// Format 1 groups equal stacks. Format 2 would also print arguments, which can be parts of keys.
		{"goroutines.txt", func(_ context.Context, w io.Writer) error { return pprof.Lookup("goroutine").WriteTo(w, 1) }, false},
		{"heap.pprof", func(_ context.Context, w io.Writer) error { return pprof.WriteHeapProfile(w) }, false},
	}
	if cpu > 0 {
		sources = append(sources, source{"cpu.pprof", func(ctx context.Context, w io.Writer) error { return profileCPU(ctx, w, cpu) }, false})
	}
	ctx, cancel := context.WithTimeout(ctx, cpu+fileTimeout)
	defer cancel()
	results := make([]chan admintypes.DiagnosticFile, len(sources))
	for i, s := range sources {
		results[i] = make(chan admintypes.DiagnosticFile, 1)
		go func() { results[i] <- s.file(ctx) }()
	}
	for i, result := range results {
		file := admintypes.DiagnosticFile{Name: sources[i].name, Error: explain(context.DeadlineExceeded)}
		select {
		case file = <-result:
		case <-ctx.Done():
			if len(result) > 0 {
				file = <-result
			}
		}
		files = append(files, file)
	}
	return files
}

func (s source) file(ctx context.Context) admintypes.DiagnosticFile {
	var content bytes.Buffer
	file := admintypes.DiagnosticFile{Name: s.name}
	switch err := s.write(ctx, &content); {
	case err != nil:
		file.Error = explain(err)
	case content.Len() > maxFileBytes:
		file.Error = fmt.Sprintf("the file is larger than %d MiB", maxFileBytes>>20)
	case s.text:
		file.Data = withoutURLPaths(content.Bytes())
	default:
		file.Data = content.Bytes()
	}
	return file
}

func (c *Collector) writeStatus(ctx context.Context, w io.Writer) error {
	s, err := c.Status(ctx)
	if err != nil {
		return err
	}
	return writeJSON(w, redactStatus(*s))
}

func (c *Collector) writeMetrics(_ context.Context, w io.Writer) error {
	process := prometheus.NewRegistry()
	if c.Config.Mode == config.ModeConsul { // the agent has these metrics, and its member does not
		process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	}
	families, err := prometheus.Gatherers{c.Metrics, process}.Gather()
	for _, f := range families {
		_, failed := expfmt.MetricFamilyToText(w, f)
		err = cmp.Or(err, failed)
	}
	return err
}

func profileCPU(ctx context.Context, w io.Writer, d time.Duration) error {
	if err := pprof.StartCPUProfile(w); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	wait.For(ctx, d)
	return ctx.Err()
}

func writeJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false) // an escape would hide the rest of a URL from withoutURLPaths
	return e.Encode(v)
}
