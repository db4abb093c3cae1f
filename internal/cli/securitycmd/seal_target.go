package securitycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// sealFunc serves the requests for one data directory.
type sealFunc func(context.Context, admintypes.SealRequest) (admintypes.SealState, error)

// keyring is the keyring of a running member, a running standby or a stopped data directory.
type keyring struct {
	do      sealFunc
	title   string // names the owner in messages, as in "member a"
	member  string // value for SealRequest.Member; empty for a directory on this host
	flag    string // selects the same keyring in another command, with a leading space
	stopped bool   // this process has the directory open, so background work ends with the command
	peers   int    // number of other members; negative if the endpoint serves only itself
	pace    pace
}

// sealTarget holds the flags that select the keyrings that a command acts on.
type sealTarget struct {
	cmdutil.Target
	offline offlineFlags
	member  string
	all     bool
	changes bool // the command changes the keyring
}

// flags defines the flags. --all-members is defined only if allUsage is not empty.
func (t *sealTarget) flags(cmd *cobra.Command, allUsage string) {
	cmd.Flags().StringVar(&t.member, "member", "", "name or ID of the member (default: the member at the endpoint)")
	if allUsage != "" {
		cmd.Flags().BoolVar(&t.all, "all-members", false, allUsage)
	}
	t.offline.flags(cmd, "use this data directory instead of connecting to a running member")
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
}

// check rejects flags that contradict each other.
func (t *sealTarget) check() error {
	switch local := t.offline.dataDir != ""; {
	case t.all && t.member != "", local && (t.all || t.member != ""):
		return cmdutil.UsageError(errors.New("specify only one of --member, --all-members and --data-dir"))
	case !local && (t.offline.kek != "" || t.offline.mode != ""):
		return cmdutil.UsageError(errors.New("--seal-kek and --made-by describe how to open a stopped member's directory, and require --data-dir"))
	}
	return nil
}

// with calls f with the selected keyrings. There is exactly one keyring unless --all-members is set.
func (t *sealTarget) with(cmd *cobra.Command, f func([]*keyring) error) error {
	if err := t.check(); err != nil {
		return err
	}
	if t.offline.dataDir != "" {
		cmdutil.WarnUnused(cmd, "with --data-dir")
		return t.withDirectory(cmd, func(k *keyring) error { return f([]*keyring{k}) })
	}
	rings, err := t.members(cmd.Context())
	if err != nil {
		return err
	}
	return f(rings)
}

// withDirectory calls f with the keyring in --data-dir.
func (t *sealTarget) withDirectory(cmd *cobra.Command, f func(*keyring) error) (err error) {
	dir := t.offline.dataDir
	k := &keyring{title: "data directory " + dir, flag: " --data-dir " + shell.Quote(dir), pace: defaultPace()}
	if t.changes {
		if err := t.offline.refuseRoot("run the command as that user, or start the member and omit --data-dir"); err != nil {
			return err
		}
	}
	d, err := t.offline.openWith(datadir.OpenKeys, cmd.ErrOrStderr())
	if errors.Is(err, datadir.ErrLocked) {
		return cmdutil.WithHint(errors.New(err.Error()), "to use a running member, omit --data-dir. For a running standby or agent, specify its admin socket with --endpoints unix://PATH")
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	if k.do, k.stopped = d.Keys().Do, true; t.offline.kek != "" {
		k.flag += " --seal-kek " + shell.Quote(t.offline.kek)
	}
	return f(k)
}

// call sends a request to the cluster.
func (t *sealTarget) call(ctx context.Context, q admintypes.SealRequest) (admintypes.SealState, error) {
	members, err := t.Client()
	if err != nil {
		return admintypes.SealState{}, err
	}
	s, err := api.Seal.Call(ctx, members, q)
	return s, explainNoRoute(explainWrongPort(ctx, &t.Target, err))
}

// explainWrongPort replaces the error for a missing route if the endpoint is not a member's client port.
// Members of every release have the status route.
func explainWrongPort(ctx context.Context, t *cmdutil.Target, err error) error {
	if !errors.Is(err, admintypes.ErrNoRoute) {
		return err
	}
	if _, statusErr := api.Status.Call(ctx, t, api.None{}); errors.Is(statusErr, admintypes.ErrNoRoute) || errors.As(err, new(admintypes.ModeError)) {
		return cmdutil.WithHint(errors.New("the endpoint is not a member's client port or an admin socket"),
			"Consul's HTTP port does not manage keys. For a Consul agent, start it with --admin-socket PATH and pass --endpoints unix://PATH, or stop it and pass --data-dir DIR")
	}
	return err
}

var errEarlierMember = errors.New("the member runs an earlier release that cannot manage its keys")

// explainNoRoute replaces the error for a server that lacks the seal route.
func explainNoRoute(err error) error {
	if errors.Is(err, admintypes.ErrNoRoute) {
		return cmdutil.WithHint(errEarlierMember, "upgrade all members; `holdfast upgrade status` shows their versions")
	}
	return err
}

// members returns the keyrings of the selected members. Each keyring names its member in every
// request, because the client may switch to another endpoint at any time.
func (t *sealTarget) members(ctx context.Context) ([]*keyring, error) {
	first, err := t.call(ctx, admintypes.SealRequest{Op: admintypes.SealProgress, Member: t.member})
	if err != nil {
		return nil, err
	}
	names := []string{first.Member}
	switch {
	case len(first.Members) == 0: // an admin socket that serves only its own process
		if t.all || t.member != "" {
			return nil, cmdutil.WithHint(errors.New("this endpoint manages only its own keys"), "omit --member and --all-members, and run the command on each host")
		}
		if c, err := t.Resolve(); err != nil || len(c.Endpoints) > 1 {
			return nil, cmp.Or(err, cmdutil.UsageError(errors.New("each of these endpoints has its own keys; specify only one")))
		}
	case t.all:
		names = first.Members
	case t.changes && t.member == "" && len(first.Members) > 1:
		c, err := t.Resolve()
		if err != nil {
			return nil, err
		}
		if len(c.Endpoints) > 1 {
			return nil, cmdutil.WithHint(cmdutil.UsageError(errors.New("each member has its own keys, and the endpoints lead to several members; nothing was changed")),
				"select a member with --member NAME: "+cmdutil.Printable(strings.Join(first.Members, ", ")))
		}
	}
	var rings []*keyring
	for _, name := range names {
		k := memberKeyring(t.call, name)
		if k.peers = len(first.Members) - 1; k.peers < 0 {
			k.flag = ""
		}
		if t.Endpoints != "" {
			k.flag += " --endpoints " + shell.Quote(t.Endpoints)
		}
		if t.Context != "" {
			k.flag += " --context " + shell.Quote(t.Context)
		}
		rings = append(rings, k)
	}
	return rings, nil
}

// memberKeyring returns the keyring of the member with the given name or ID.
func memberKeyring(do sealFunc, member string) *keyring {
	k := &keyring{do: do, member: member, title: "the member", pace: defaultPace()}
	if member != "" {
		shown := cmdutil.Printable(member)
		k.title, k.flag = "member "+shown, " --member "+shell.Quote(shown)
	}
	return k
}

// send sends a request to the keyring's owner.
func (k *keyring) send(ctx context.Context, q admintypes.SealRequest) (admintypes.SealState, error) {
	q.Member = k.member
	return k.do(ctx, q)
}

// ask sends a request without parameters.
func (k *keyring) ask(ctx context.Context, op admintypes.SealOp) (admintypes.SealState, error) {
	return k.send(ctx, admintypes.SealRequest{Op: op})
}

// say prints a line about the keyring. The text may come from a member or a provider.
func (k *keyring) say(w io.Writer, text string) {
	fmt.Fprintf(w, "%s: %s\n", k.title, cmdutil.Printable(text))
}

// Values of sealResult.Outcome.
const (
	outcomeComplete   = "complete"    // the command checked that the operation has finished
	outcomeUnchanged  = "unchanged"   // the requested KEK was already in use
	outcomeStarted    = "started"     // --no-wait
	outcomePending    = "pending"     // the new KEK has a slot, and the previous KEK still works
	outcomeFailed     = "failed"      // see Error
	outcomeNotReached = "not-reached" // the command stopped before this member
)

// sealResult is the JSON output for one keyring.
type sealResult struct {
	Member  string `json:"member,omitempty"`
	Outcome string `json:"outcome,omitempty"`
	Error   string `json:"error,omitempty"`
	*admintypes.SealState
	// CopyOnly reports that a verification could not test the original of a credential or variable.
	CopyOnly bool `json:"copyOnly,omitempty"`
	// Summary lists the slots as "ID: KEY", as `holdfast status` does.
	Summary []string `json:"slots,omitempty"`
}

func newResult(outcome string, s admintypes.SealState) sealResult {
	r := sealResult{Member: s.Member, Outcome: outcome, SealState: &s}
	for _, slot := range s.Slots {
		r.Summary = append(r.Summary, fmt.Sprintf("%d: %s", slot.ID, slot.Key))
	}
	return r
}

// sealStep is the part of a command that acts on one keyring. A step that fails may still return a
// state.
type sealStep func(context.Context, *keyring) (sealResult, error)

// runEach runs step on one keyring after another. With --all-members, runEach prints each failure,
// and the returned error names the members that failed or were not reached.
func (t *sealTarget) runEach(cmd *cobra.Command, rings []*keyring, stopAtFailure bool, step sealStep) ([]sealResult, error) {
	var results []sealResult
	var failed, skipped []string
	for _, k := range rings {
		if t.all && (cmd.Context().Err() != nil || stopAtFailure && len(failed) > 0) {
			results, skipped = append(results, sealResult{Member: k.member, Outcome: outcomeNotReached}), append(skipped, k.member)
			continue
		}
		r, err := step(cmd.Context(), k)
		if r.Member = cmp.Or(r.Member, k.member); err != nil {
			r.Outcome, r.Error = outcomeFailed, err.Error()
		}
		if results = append(results, r); !t.all {
			return results, err
		}
		if err != nil {
			failed = append(failed, k.member)
			cmdutil.PrintError(cmd.ErrOrStderr(), fmt.Errorf("%s: %w", k.title, err))
		}
	}
	var parts []string
	if len(failed) > 0 {
		parts = append(parts, "failed on these members: "+cmdutil.Printable(strings.Join(failed, ", ")))
	}
	if len(skipped) > 0 {
		parts = append(parts, "did not reach these members: "+cmdutil.Printable(strings.Join(skipped, ", ")))
	}
	if len(parts) > 0 {
		return results, errors.New("the command " + strings.Join(parts, "; it "))
	}
	return results, nil
}

// printResults prints the results if the output format is JSON, and returns failure.
func (t *sealTarget) printResults(cmd *cobra.Command, results []sealResult, failure error) error {
	switch {
	case t.all:
		return cmp.Or(failure, cmdutil.PrintIfJSON(cmd, map[string]any{"members": results}))
	case results[0].SealState == nil:
		return failure
	}
	return cmp.Or(failure, cmdutil.PrintIfJSON(cmd, results[0]))
}

// run runs step on each selected keyring and prints the results.
func (t *sealTarget) run(cmd *cobra.Command, step sealStep) error {
	return t.with(cmd, func(rings []*keyring) error {
		results, err := t.runEach(cmd, rings, false, step)
		return t.printResults(cmd, results, err)
	})
}
