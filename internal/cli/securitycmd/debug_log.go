package securitycmd

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/etcd/etcdapi"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// logLine is a line of output for one request in the Raft log, or for an entry without requests.
type logLine struct {
	Index     uint64 `json:"index"`
	Missing   uint64 `json:"missing,omitempty"` // if set, the entries from Index to Missing are not in the log
	Term      uint64 `json:"term,omitempty"`
	Committed bool   `json:"committed"`
	Refused   string `json:"refused,omitempty"` // reason why the batch is not applied
	Time      int64  `json:"unixMilli,omitempty"`
	Member    string `json:"member,omitempty"` // the member that proposed it
	Seq       uint64 `json:"seq,omitempty"`
	Who       string `json:"who,omitempty"`
	Kind      string `json:"kind"`
	Request   any    `json:"request,omitempty"`
}

// etcdLine is a line of output for one Raft log entry in the etcd-requests format.
type etcdLine struct {
	Index     uint64   `json:"index"`
	Missing   uint64   `json:"missing,omitempty"`
	Term      uint64   `json:"term,omitempty"`
	Committed bool     `json:"committed"`
	Refused   string   `json:"refused,omitempty"`
	Requests  [][]byte `json:"requests,omitempty"` // encoded etcdserverpb.InternalRaftRequest messages, in apply order
	Internal  []string `json:"internal,omitempty"` // names of the other requests in the entry
}

func newDebugLog() *cobra.Command {
	var o offlineFlags
	var format string
	cmd := &cobra.Command{
		Use: "raft-log", Short: "Print the Raft log as JSON, one request per line", Args: cobra.NoArgs,
		Long: `Print the Raft log as JSON, in the order in which it is applied. The command
does not change the data directory. If the member is running, the output is a
point-in-time snapshot of the log.

--format json (the default) prints one line per request, even if an entry
contains several requests. Keys and values are base64-encoded. Password hashes,
the secrets of ACL tokens and the configuration of auth methods are omitted.

--format etcd-requests prints one line per entry. "requests" contains the
requests in etcd's log format: base64-encoded etcdserverpb.InternalRaftRequest
messages, in apply order. "internal" lists the other requests in the entry,
which do not affect the etcd key space.

Both formats have these fields:

  missing    The entries from "index" to this number are not in the log.
             The entries were compacted after a snapshot, or were replaced by a
             snapshot from the leader.
  committed  The entry is committed according to this log. The member's actual
             commit index may be higher.
  refused    The request is in the log but is not applied. The value is
             "duplicate" if the request repeats an earlier batch, or
             "removed member" if the proposer had already been removed. The log
             does not show whether a member removal was rejected for leaving
             too few members.`,
		Example: "  holdfast debug raft-log --data-dir holdfast.data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.dataDir == "" {
				return cmdutil.UsageError(errors.New("--data-dir is required"))
			}
			if err := cmdutil.MakePrivate(cmd.OutOrStdout()); err != nil { // The values are decrypted.
				return err
			}
			out := bufio.NewWriter(cmd.OutOrStdout())
			p := &logPrinter{enc: cmdutil.JSONLines(out), seen: map[state.Proposal]bool{}, removed: map[uint64]bool{}}
			var print func(replica.Logged) error
			switch format {
			case "json":
				print = p.requests
			case "etcd-requests":
				print = p.entry
			default:
				return cmdutil.UsageError(fmt.Errorf("--format %q: expected json or etcd-requests", format))
			}
			return errors.Join(o.readLog(cmd.ErrOrStderr(), print), out.Flush())
		},
	}
	cmdutil.AddResultFlag(cmd, "json")
	o.flags(cmd, "the data directory")
	cmd.Flags().StringVar(&format, "format", "json", "output format: json or etcd-requests")
	return cmd
}

// readLog calls f for each entry of the Raft log. Without --made-by, readLog tries both default
// locations of the key encryption key (KEK).
func (o *offlineFlags) readLog(stderr io.Writer, f func(replica.Logged) error) error {
	return o.tryModes(stderr, func(c *config.Config, env datadir.Env) (begun bool, err error) {
		err = datadir.ReadLog(c, env, func(l replica.Logged) error {
			begun = true
			return f(l)
		})
		return begun, err
	})
}

// logPrinter prints Raft log entries.
type logPrinter struct {
	enc     *json.Encoder
	seen    map[state.Proposal]bool
	removed map[uint64]bool // IDs of removed members
}

// refused records a proposal and returns the reason why it is not applied, or "" if the log shows
// no such reason.
func (p *logPrinter) refused(name state.Proposal) string {
	if p.removed[name.Member] {
		return "removed member"
	}
	if p.seen[name] {
		return "duplicate"
	}
	p.seen[name] = true
	return ""
}

// membership decodes a membership change and records it.
func (p *logPrinter) membership(e replica.Logged) (c state.ConfCommand, refused string, err error) {
	if c, err = state.DecodeConf(e.Conf); err != nil {
		return c, "", fmt.Errorf("entry %d: %w", e.Index, err)
	}
	if refused = p.refused(c.Proposal); refused == "" && c.Change.Op == state.ConfRemove {
		p.removed[c.Change.Member.ID] = true
	}
	return c, refused, nil
}

// requests prints an entry as one line per request.
func (p *logPrinter) requests(e replica.Logged) error {
	line := logLine{Index: e.Index, Missing: e.Missing, Term: e.Term, Committed: e.Committed, Kind: "empty"}
	switch {
	case e.Missing != 0:
		line.Kind = "missing"
		return p.enc.Encode(line)
	case e.Conf != nil:
		c, refused, err := p.membership(e)
		if err != nil {
			return err
		}
		line.Kind, line.Who, line.Request = "membership", c.Who.String(), c.Change
		line.Member, line.Seq, line.Refused = fmt.Sprintf("%x", c.Proposal.Member), c.Proposal.Seq, refused
		return p.enc.Encode(line)
	case len(e.Data) == 0:
		return p.enc.Encode(line)
	}
	b, err := state.DecodeBatch(e.Data)
	if err != nil {
		return fmt.Errorf("entry %d: %w", e.Index, err)
	}
	line.Time, line.Member, line.Seq = b.Time, fmt.Sprintf("%x", b.Proposal.Member), b.Proposal.Seq
	line.Refused = p.refused(b.Proposal)
	for _, c := range b.Calls {
		line.Who, line.Request, line.Kind = b.Principals[c.Who].String(), withoutSecrets(c.Request), requestName(c.Request)
		if err := p.enc.Encode(line); err != nil {
			return err
		}
	}
	return nil
}

const notShown = "(not shown)"

// withoutSecrets returns r without password hashes and token secrets.
func withoutSecrets(r state.Request) state.Request {
	switch r := r.(type) {
	case *state.AuthChange:
		if len(r.Hash) > 0 {
			shown := *r
			shown.Hash = []byte(notShown)
			return &shown
		}
	case *state.AccessChange:
		return &state.AccessChange{Change: *withoutTokenSecrets(&r.Change)}
	case *state.ConsulRestore:
		if r.ACLs != nil {
			return &state.ConsulRestore{Ops: r.Ops, ACLs: withoutTokenSecrets(r.ACLs)}
		}
	}
	return r
}

// withoutTokenSecrets also omits the configuration of auth methods, because a method that was
// imported from Consul can contain a credential.
func withoutTokenSecrets(ch *access.Change) *access.Change {
	shown := &access.Change{Datacenter: ch.Datacenter, Ops: slices.Clone(ch.Ops)}
	for i, op := range shown.Ops {
		switch o := op.Object.(type) {
		case *access.Token:
			if o.SecretID != "" {
				t := *o
				t.SecretID, shown.Ops[i].Object = notShown, &t
			}
		case *access.AuthMethod:
			if o.Config != "" {
				m := *o
				m.Config, shown.Ops[i].Object = notShown, &m
			}
		}
	}
	return shown
}

// requestName returns the name of a request's type.
func requestName(r state.Request) string { return strings.TrimPrefix(fmt.Sprintf("%T", r), "*state.") }

// entry prints an entry in the etcd-requests format.
func (p *logPrinter) entry(e replica.Logged) error {
	line := etcdLine{Index: e.Index, Missing: e.Missing, Term: e.Term, Committed: e.Committed}
	switch {
	case e.Conf != nil:
		_, refused, err := p.membership(e)
		if err != nil {
			return err
		}
		line.Internal, line.Refused = []string{"membership"}, refused
	case len(e.Data) > 0:
		b, err := state.DecodeBatch(e.Data)
		if err != nil {
			return fmt.Errorf("entry %d: %w", e.Index, err)
		}
		line.Refused = p.refused(b.Proposal)
		for _, c := range b.Calls {
			requests, err := etcdapi.LoggedRequests(c.Request)
			if err != nil {
				return fmt.Errorf("entry %d: %w", e.Index, err)
			}
			if len(requests) == 0 {
				line.Internal = append(line.Internal, requestName(c.Request))
			}
			line.Requests = append(line.Requests, requests...)
		}
	}
	return p.enc.Encode(line)
}
