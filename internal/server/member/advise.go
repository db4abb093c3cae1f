package member

import (
	"errors"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Advise adds a hint to errors about ports that are in use, and to errors about corrupt data that
// do not have a hint yet.
func Advise(err error) error {
	if err != nil && strings.Contains(err.Error(), syscall.EADDRINUSE.Error()) { // memberlist does not wrap the error
		return fault.Advise(err, fault.New(fault.Unavailable, "address in use").WithHint("another process is using that port, possibly a member or agent that is already running. Find it with `ss -lntup`. "+
			"Stop that process, or choose different addresses or ports"))
	}
	if f := fault.From(err); err != nil && f.Kind == fault.Corrupt && f.Hint == "" {
		if errors.Is(err, seal.ErrRolledBack) {
			return fault.Advise(err, f.WithHint("KEYRING is older than the other files, so newer data cannot be decrypted: restore the latest copy of KEYRING"))
		}
		return fault.Advise(err, f.WithHint("the named file is corrupt or was replaced, so its data is not served. If the cluster has other members, remove this member, "+
			"move the data directory away and join as a new member. Otherwise restore a backup with `holdfast restore`"))
	}
	return err
}

// AdviseOverlaid adds a hint to err if the data fails verification because an older copy was
// written over it, as happens after a failed `kubeadm upgrade`. The data argument may be nil.
func AdviseOverlaid(data *datadir.Dir, err error) error {
	if data == nil || fault.From(err).Kind != fault.Corrupt || errors.Is(err, datadir.ErrDamaged) || !data.Overlaid() {
		return err
	}
	return fault.Advise(err, replica.ErrRolledBack.WithHint("the file timestamps show that an older copy was put back over newer files in %s\n  - if the other members have a quorum, replace this member\n"+
		"  - if their quorum is permanently lost, move everything except the key encryption key (KEK) out of that directory and restore the copy, which loses later writes\n  - if nothing was copied, the data is corrupt (docs/reference/membership.md#older-copies)", data.Root()))
}

// Advise adds a hint to err if the other members reject this data directory, either because the
// member previously used a different directory or because another process is running on a copy.
func (d *Disk) Advise(err error) error {
	if errors.Is(err, replica.ErrDuplicateMember) {
		return fault.Advise(err, replica.ErrDuplicateMember.WithHint("either %s or the directory of that process is a copy; only the directory that was in use last has all of the member's data. "+
			"Run `holdfast status` on another member to see the rejected host, and stop the process on the copy (docs/cluster/copies.md#a-copy-of-a-member)", d.Data.Root()))
	}
	if !errors.Is(err, replica.ErrOtherDirectory) || d.Store == nil {
		return err
	}
	hint := "member %[1]s must not vote, because %[2]s lacks entries that the member has acknowledged. "
	switch peer := d.Config.TLS.Peer; {
	case d.Config.Mode == config.ModeServer:
		hint += "Move the directory away and join again: run `holdfast token create` on a running member, then start this member with --join-file"
	case d.Config.Mode == config.ModeConsul:
		hint = "move the data directory %[2]s away and restart; this server then joins as a new member"
	case peer.Given() && peer.TrustedCAFile != "":
		hint += "Move the directory away and restart; the other members readmit this member because its certificate proves its identity"
	default:
		hint += "Remove it with `etcdctl member remove %[1]s`, add it again with `etcdctl member add " +
			"NAME --peer-urls=URL`, move the directory away and restart with --initial-cluster-state=existing"
	}
	return fault.Advise(err, replica.ErrOtherDirectory.WithHint(hint, admintypes.HexID(d.MemberID()), d.Data.Root()))
}
