package consulagent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file recovers a cluster that has lost its majority, using raft/peers.json or
// -force-new-cluster. The agent queries the other servers, and package node then forces the new
// cluster.

// recovery is the recovery that an operator requested at this start.
type recovery struct {
	listed  []listedServer // from raft/peers.json; nil if only the flag is set
	refused bool           // a quorum is still running
}

var (
	errPeersFile    = fault.New(fault.Invalid, "cannot use raft/peers.json; nothing was changed")
	errOthersAnswer = fault.New(fault.Conflict, "-force-new-cluster is refused: another member of the cluster is running")
)

func (a *Agent) peersPath() string { return a.data.Path(layout.Raft, peersName) }

// openRecovery reads raft/peers.json, and sets a.recovery if the member must wait for responses
// from other servers before it starts.
func (a *Agent) openRecovery() error {
	data, err := userfile.ReadText(a.peersPath(), userfile.MaxSecret)
	var listed []listedServer
	if err == nil {
		if listed, err = parsePeers(data); err == nil {
			err = checkListed(listed, a.contact())
		}
		if err != nil {
			err = fmt.Errorf("%s: %w", a.peersPath(), err)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fault.Advise(fmt.Errorf("%w: %w", errPeersFile, err), errPeersFile.WithHint("correct or remove the file; %s in the same directory describes the format", peersInfoName))
	}
	switch {
	case listed != nil && a.data.Fresh():
		a.log.Warn("ignoring raft/peers.json: this server has no data to recover", "hint", "this server will join the recovered cluster as a new server; if the server should have data, check data_dir")
		if listed[0].ID != "" { // only a recovery lists node IDs; old installers write addresses before the first start
			if err := a.storeFormation(formationState{Seen: true}); err != nil {
				return err
			}
		}
		return a.retirePeersFile("ignored")
	case a.data.Fresh(), listed == nil && !a.config.Bootstrap.ForceNewCluster:
		return nil
	}
	own := a.contact()
	for _, l := range listed {
		if l.NonVoter {
			a.log.Warn("non_voter in raft/peers.json has no effect: every server becomes a voter once it is stable", "server", l.String())
		}
		if l.is(own) && l.Address != own.Address {
			a.log.Warn("raft/peers.json lists a different address for this server; using the configured address", "listed", l.Address, "address", own.Address)
		}
	}
	a.recovery = &recovery{listed: listed}
	// Until the member is open, other servers must not mistake this server for a survivor without
	// data.
	a.opening.Store(true)
	return nil
}

// startRecovered starts the existing member once the recovery is decided. The peers.json file is
// renamed last. A crash before the rename is harmless, because the next startup finds that the
// recovery is already complete.
func (a *Agent) startRecovered() error {
	err := a.startMember(a.ctx, nil)
	if err != nil {
		return err
	}
	a.recovering.Store(nil)
	a.opening.Store(false)
	switch {
	case a.recovery.listed == nil:
		return nil
	case a.recovery.refused:
		return a.retirePeersFile("refused")
	}
	return a.retirePeersFile("applied")
}

// retirePeersFile renames raft/peers.json and syncs the directory, so that the file is read only
// once.
func (a *Agent) retirePeersFile(outcome string) error {
	to := a.peersPath() + "." + outcome
	err := os.Rename(a.peersPath(), to)
	if err == nil {
		err = a.data.Sync(layout.Raft)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fault.Advise(fmt.Errorf("raft/peers.json was %s, but cannot be renamed: %w", outcome, err),
			fault.New(fault.Denied, "raft/peers.json cannot be renamed").WithHint("remove %s and restart the server", a.peersPath()))
	}
	a.log.Info("renamed raft/peers.json so that it is not read again", "to", to)
	return nil
}

// recover implements node.AgentResources.Recover.
func (a *Agent) recover(ctx context.Context, m joining.Survivor) (alone bool, err error) {
	if a.recovery.listed == nil && !m.Flag {
		return false, nil
	}
	own := serverStatus{contact: a.contact(), Level: state.MaxLevel, identity: identity{m.Cluster, m.Member}, Epoch: m.Last.Epoch}
	if slices.ContainsFunc(m.Members, func(x state.Member) bool { return x.ID == m.Member }) {
		own.Term, own.Index = m.Last.Term, m.Last.Index
	}
	own.Recovering = []string{own.NodeID}
	if a.recovery.listed != nil {
		own.Recovering = keysOf(a.recovery.listed)
	}
	a.recovering.Store(&own)
	a.opening.Store(false)
	select {
	case <-a.contacted:
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
	decideForce := func(running []membership.Answer, failed []string) membership.Decision {
		return membership.Decide(membership.Disk{Member: true}, membership.Config{Force: true}, append(running, peerapi.Dialer{}.Suspects(ctx, own.Cluster, failed)...))
	}
	if a.recovery.listed == nil {
		others, failed := a.surveySurvivors(ctx, own, m.Members)
		if d := decideForce(runningMembers(own, m.Members, others), failed); d.Action != membership.Force {
			return false, errOthersAnswer.WithHint("the running server is %s"+
				"\n  - if a majority of the servers remains, or another server was already forced, start this server without the flag"+
				"\n  - if the majority is permanently lost, first stop all other servers, or list the surviving servers in raft/peers.json", d.Peer)
		}
		return true, context.Cause(ctx)
	}
	listed := slices.DeleteFunc(slices.Clone(a.recovery.listed), func(l listedServer) bool { return l.is(own.contact) })
	for lastLogged := ""; ; {
		others, failed := a.surveySurvivors(ctx, own, m.Members)
		v, why := decideRecovery(own, m.Members, listed, others)
		if v == membership.Force {
			if d := decideForce(nil, failed); d.Action != membership.Force {
				v, why = membership.Wait, "a member may be running with a quorum: it is "+d.Peer
			}
		}
		if ctx.Err() != nil { // the survey was canceled
			return false, context.Cause(ctx)
		}
		switch v {
		case membership.Force:
			a.log.Warn("recovering the cluster with raft/peers.json", "reason", why)
			return true, nil
		case membership.Replace:
			a.log.Info("the recovery with raft/peers.json is complete", "reason", why)
			return false, node.ErrRemoved
		case membership.Start:
			a.log.Error("raft/peers.json is refused because a quorum is running; starting this server normally", "reason", why, "hint",
				"remove a lost server with `holdfast consul operator raft remove-peer`. To recover anyway, stop all servers first, and then write the file on each surviving server")
			a.recovery.refused = true
			return false, nil
		case membership.Wait:
			if why != lastLogged {
				lastLogged = why
				a.log.Warn("the recovery with raft/peers.json is waiting", "reason", why)
			}
		}
		wait.For(ctx, 500*time.Millisecond)
	}
}

// runningMembers returns an answer for each server that belongs to the cluster of own.
func runningMembers(own serverStatus, members []state.Member, others []serverStatus) (answers []membership.Answer) {
	for _, s := range others {
		if memberOf(own.Cluster, members, s) != 0 {
			answers = append(answers, membership.Answer{Peer: s.String(), Fact: membership.Running})
		}
	}
	return answers
}

// surveySurvivors queries every known server address from gossip, the member list and
// raft/peers.json.
func (a *Agent) surveySurvivors(ctx context.Context, own serverStatus, members []state.Member) (others []serverStatus, failed []string) {
	servers := a.serversSeen()
	for _, m := range members {
		if at, err := netip.ParseAddrPort(hostOf(m.PeerURLs)); err == nil { // a member that is moving has no address
			servers = append(servers, contact{Name: m.Name, Address: at.String()})
		}
	}
	for _, l := range a.recovery.listed {
		servers = append(servers, contact{NodeID: l.ID, Address: l.Address})
	}
	return a.survey(ctx, own.identity, append(servers, a.claims.list(a.env.Now())...))
}
