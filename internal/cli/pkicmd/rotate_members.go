package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/store/state"
)

// memberKeys is a member's answer about its keyring.
type memberKeys struct {
	name  string
	state admintypes.SealState
	err   error
}

// askMembers asks all members about their keyrings. The requests run concurrently, so that members
// that are down delay the command only once.
func askMembers(ctx context.Context, t *cmdutil.Target) ([]memberKeys, error) {
	status, err := api.Status.Call(ctx, t, api.None{})
	if err == nil && status.FeatureLevel < state.SealLevel {
		return nil, state.ErrFeatureLevel
	}
	client, err := t.Client()
	if err != nil {
		return nil, err
	}
	first, err := api.Seal.Call(ctx, client, admintypes.SealRequest{Op: admintypes.SealProgress})
	if err != nil {
		return nil, err
	}
	members := make([]memberKeys, len(first.Members))
	var wg sync.WaitGroup
	for i, name := range first.Members {
		m := &members[i]
		m.name = name
		wg.Go(func() {
			m.state, m.err = api.Seal.Call(ctx, client, admintypes.SealRequest{Op: admintypes.SealProgress, Member: name})
		})
	}
	wg.Wait()
	return members, nil
}

// needsUpgrade reports whether err means that a member or the cluster is too old to rotate data
// keys.
func needsUpgrade(err error) bool {
	return err != nil && (errors.Is(err, admintypes.ErrNoRoute) || fault.From(err).Kind == fault.Unsupported)
}

const afterUpgrade = "cannot be rotated until all members are upgraded and the upgrade is finished; then run `holdfast rotate data-keys --all-members`"

// planMembers plans the rotation of every member's data keys. It only names the key encryption keys
// (KEKs), because their copies are outside the cluster.
func (p *rotationPlan) planMembers(ctx context.Context) {
	members, err := askMembers(ctx, p.t)
	switch {
	case needsUpgrade(err):
		p.addManualStep("members' data keys", afterUpgrade, nil)
		return
	case err != nil:
		p.addManualStep("members' data keys", "", err)
	}
	for _, m := range members {
		name := cmdutil.Printable(m.name)
		switch what := "data keys of " + name; {
		case needsUpgrade(m.err):
			p.addManualStep(what, afterUpgrade, nil)
		case m.err != nil && (errors.Is(m.err, admintypes.ErrSealSilent) || fault.From(m.err).Kind == fault.Unavailable): // a member that is down does not fail the command
			p.addManualStep(what, "are not rotated, because the member is not responding; when it is back, run `holdfast rotate data-keys --member "+shell.Quote(name)+"`", nil)
		case m.err != nil:
			p.addManualStep(what, "", m.err)
		default:
			p.addStep(what, "would be rotated, and the member would re-encrypt its files", p.dataKeys(m))
		}
	}
	p.addManualStep("members' KEKs", "are not rotated, because copies of a key encryption key are kept outside the cluster: see `holdfast rotate kek --help`. Standbys have their own keyrings", nil)
}

func (p *rotationPlan) dataKeys(m memberKeys) func(context.Context) (string, string, error) {
	return func(ctx context.Context) (string, string, error) {
		client, err := p.t.Client()
		if err != nil {
			return "", "", err
		}
		s, err := api.Seal.Call(ctx, client, admintypes.SealRequest{Op: admintypes.SealRotateData, Member: m.name})
		switch {
		case needsUpgrade(err):
			return outcomeManual, afterUpgrade, nil
		case err == nil && s.Generation == m.state.Generation:
			return outcomeInProgress, "are already being rotated", nil
		}
		return outcomeStarted, fmt.Sprintf("started: the member re-encrypts its files with generation %d; replace your copies of its KEYRING", s.Generation), err
	}
}

// printMemberKeys prints the state of each member's data keys. A member that cannot answer is not
// an error, because it does not affect the other rotations.
func printMemberKeys(ctx context.Context, t *cmdutil.Target, w io.Writer) {
	members, err := askMembers(ctx, t)
	if needsUpgrade(err) {
		fmt.Fprintln(w, "\nthe members' data keys", afterUpgrade)
		return
	}
	if fmt.Fprintln(w); err != nil {
		fmt.Fprintln(w, "the state of the members' data keys is unknown:", cmdutil.Printable(err.Error()))
	}
	for _, m := range members {
		text := fmt.Sprintf("generation %d", m.state.Generation)
		switch r := m.state.Reencryption; {
		case m.err != nil:
			text = "unknown: " + m.err.Error()
		case r != nil && r.Blocked != "":
			text += "; re-encryption is blocked: " + r.Blocked
		case r != nil:
			text += fmt.Sprintf("; %d files (%s) still use previous keys", r.Files, userfile.RoundedSize(r.Bytes))
		case len(m.state.Generations) == 1:
			text += "; no previous generation remains"
		}
		if m.state.Pending != nil {
			text += "; a KEK change is pending: " + m.state.Pending.Next
		}
		fmt.Fprintf(w, "data keys of member %s: %s\n", cmdutil.Printable(m.name), cmdutil.Printable(text))
	}
}
