package rebuild

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
)

// Intent says how listed members that are all empty create their cluster. The zero value means an
// empty cluster, and any other value identifies the backups to restore.
type Intent struct {
	Cluster uint64
	History backuptypes.History
	At      time.Time // zero for the newest state
}

// Restores reports whether the cluster is created from a backup.
func (i Intent) Restores() bool { return i.Cluster != 0 }

// String returns a text that is equal for equal intents.
func (i Intent) String() string {
	if !i.Restores() {
		return "fresh"
	}
	text := fmt.Sprintf("restore history %s of cluster %016x", i.History, i.Cluster)
	if !i.At.IsZero() {
		text += " at " + backupplan.Moment(i.At)
	}
	return text
}

// The reasons for which empty members wait.
var (
	errUnreadable   = fault.New(fault.Unavailable, "the backup destination cannot be checked for earlier backups")
	errHasBackups   = fault.New(fault.Conflict, "the backup destination holds backups of this deployment")
	errMaybeBackups = fault.New(fault.Conflict, "the backup destination holds backups that may belong to this deployment")
	errNoHistory    = fault.New(fault.Conflict, "the configuration names a history that is not the newest of a cluster at the backup destination")
	errCodeReplaced = fault.New(fault.Conflict, "an empty cluster would use a backup recovery code that the previous cluster no longer used").
			WithHint("run `holdfast init` with a new directory, and start the members with its files")
)

const (
	allCodesHint = "store the recovery code of that time, and every later code, in the file of cluster.restore.code-file, one for each line; the member reads it again"

	checkWait = 5 * time.Minute // enough to list the files of a long retention period
	// onlyManual is the value of cluster.start-empty for manual backups, which have no history.
	onlyManual = "manual"
)

// CheckDestination decides from the backup destination how empty members create their cluster. An
// error means that they must wait, and its hint names the choices. It needs no recovery code. name
// is the name of this host in the list.
func CheckDestination(ctx context.Context, c config.Cluster, secret certs.JoinSecret, name, dataDir string) (intent Intent, err error) {
	if c.Backup.PublicKey == "" {
		return intent, nil
	}
	key, err := backupfile.ParsePublicKey(c.Backup.PublicKey)
	if err == nil && c.Backup.To != "" {
		intent, err = inspect(ctx, c, key.Code, dataDir)
	}
	if err == nil && !intent.Restores() {
		_, err = key.Signer(secret)
	}
	if err == nil && !intent.Restores() && c.StartEmpty == "" && c.Backup.To != "" && !blobstore.IsURL(c.Backup.To) {
		err = checkMounted(ctx, c, name, kernelID())
	}
	return intent, err
}

func inspect(ctx context.Context, c config.Cluster, deployment, dataDir string) (Intent, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, checkWait, blobstore.ErrNoAnswer)
	defer cancel()
	var plan *backupplan.Plan
	var manual string
	store, err := backup.OpenConfigured(ctx, c.Backup.To, dataDir, os.Getenv)
	if err == nil {
		plan, err = backupplan.Read(ctx, store, "")
	}
	var lineage backupplan.Lineage
	if err == nil {
		if lineage = backupplan.Relate(plan, nil); lineage.Latest(deployment) == nil {
			manual, err = findManual(ctx, store, plan, deployment)
		}
	}
	if err != nil {
		remedy := "Mount the directory on every member, or create it if this is the first installation"
		if blobstore.IsURL(c.Backup.To) {
			remedy = "Check the bucket, and the S3 credentials in the environment of every member"
		}
		return Intent{}, errUnreadable.WithHint("%s. %s. To start empty without this check and without backups, remove cluster.backup.to", backupplan.Reason(err), remedy)
	}
	return choose(c, lineage, deployment, manual)
}

// findManual returns the name of a manual backup that may belong to the deployment, or "".
func findManual(ctx context.Context, store blobstore.Store, plan *backupplan.Plan, deployment string) (string, error) {
	files, unusable, err := plan.Manual(ctx, store)
	for _, f := range slices.Backward(files) {
		if ids := f.Header.Deployments; len(ids) == 0 || slices.Contains(ids, deployment) {
			return f.Name, nil
		}
	}
	if i := slices.IndexFunc(unusable, backupplan.ManualFile.LooksLikeBackup); i >= 0 {
		return unusable[i].Name, nil
	}
	return "", err
}

// choose applies cluster.restore and cluster.start-empty to the backups at the destination.
func choose(c config.Cluster, l backupplan.Lineage, deployment, manual string) (Intent, error) {
	latest := l.Latest(deployment)
	startsEmpty := latest != nil && c.StartEmpty == latest.Files.Newest().ID.String()
	h, result := requested(c.Restore, l, latest)
	switch {
	case startsEmpty && cmp.Or(latest.Header.Code, deployment) != deployment:
		return Intent{}, errCodeReplaced
	case startsEmpty:
		return Intent{}, nil
	case h != nil && (result == nil || c.Restore.Replaces == result.ID.String()):
		at, err := c.Restore.Time()
		return Intent{h.Last().Cluster, h.ID, at}, err
	case latest != nil:
		return Intent{}, errHasBackups.WithHint("%s", choices(c, l, latest, result))
	}
	// No backup names the deployment. Its cluster may have been lost before it adopted this file.
	var doubtful *backupplan.Relative
	acknowledged := false
	for _, other := range l {
		if other.Deployments == nil && (doubtful == nil || !superseded(l, other)) {
			doubtful = other
		}
		acknowledged = acknowledged || c.StartEmpty == other.Files.Newest().ID.String()
	}
	acknowledged = acknowledged || doubtful == nil && manual != "" && c.StartEmpty == onlyManual
	// A cluster that started empty with this value may be the cluster whose headers are unreadable.
	for _, other := range l {
		if other.Header.Cluster == 0 && other.Files.Newest().ID.String() > c.StartEmpty {
			acknowledged, doubtful = false, other
		}
	}
	switch {
	case acknowledged && c.Restore.History == "":
	case doubtful != nil:
		return Intent{}, errMaybeBackups.WithHint("%s", choices(c, l, doubtful, result))
	case result != nil:
		return Intent{}, errNoHistory.WithHint("make one of these changes on every member:\n  - to restore the newest state, set cluster.restore.history to '%s'%s", result.ID, repeatHint(result))
	case manual != "":
		return Intent{}, errMaybeBackups.WithHint("to restore the manual backup %q, stop one member and run `holdfast restore` on its host. To start without its data, set cluster.start-empty to %q on every member", manual, onlyManual)
	case c.Restore.History != "" || c.StartEmpty != "":
		return Intent{}, errNoHistory.WithHint("check with `holdfast backup list FROM` that cluster.backup.to is the right destination. To start empty, remove cluster.restore and cluster.start-empty")
	}
	return Intent{}, nil
}

// RestoreInto creates the first member of the given cluster in the open, empty data directory of
// d, from the backups that intent identifies. On success, the member's log is open in d. After a
// failure or a crash, the directory is either as before or holds the complete member.
func RestoreInto(ctx context.Context, d *member.Disk, c config.Cluster, intent Intent, cluster uint64) error {
	codes, err := readCodes(c.Restore.CodeFile)
	if err != nil {
		return fault.New(fault.Invalid, "cannot read the backup recovery code").WithHint("%v. Store the code in %s on %s, readable by the member's user", err, c.Restore.CodeFile, d.Config.Name)
	}
	log := d.Env.Log
	from, err := restore.Find(ctx, restore.Options{
		From: c.Backup.To, Keys: backupfile.Keys{Code: &codes[0], MoreCodes: codes[1:]}, Cluster: intent.Cluster, History: &intent.History, Time: intent.At,
		Getenv: os.Getenv, Now: d.Env.Now, Note: func(text string) { log.Info(text) },
	})
	if err != nil {
		return adviseManual(err, c.Restore.At)
	}
	b := &Builder{Disk: d, Creator: &bootstrap.Creator{Config: d.Config, Data: d.Data, Env: d.Env.Authn()}}
	f, err := b.Creator.First()
	if err != nil {
		return err
	}
	f.Cluster = cluster
	var r *Restored
	if err := d.Data.Attempt(func() (err error) {
		r, err = b.restore(ctx, f, from, &RestoreOptions{needsLater: !intent.At.IsZero()})
		return err
	}); err != nil {
		return adviseManual(err, c.Restore.At)
	}
	log.Warn("restored "+r.origin().Subject, "hint", "after the first new backup, delete the file with the recovery code, repeat later revocations, and set up standbys again (docs/cluster/restore.md)")
	for _, u := range r.Carried.Undone {
		if u.IsConflict() {
			log.Warn("the backups of related clusters conflict", "change", u.Text)
			continue
		}
		log.Warn("the restore has undone a later change", "change", u.Text, "hint", strings.Join(u.Commands, "; "))
	}
	for _, t := range r.Carried.Uncertain {
		log.Warn("the backups of another history may have removed access that the restored cluster grants", "change", t.Text, "count", t.Count, "names", t.Names)
	}
	for _, i := range r.Unreadable {
		log.Warn("the restore could not read later backups", "cluster", admintypes.HexID(i.Cluster), "from", i.From, "until", i.Until, "reason", i.Reason())
	}
	if err := d.KeepInfo(); err != nil {
		return err
	}
	return d.RecordOrigin(r.origin())
}

// readCodes returns the recovery codes in a file, one for each line.
func readCodes(name string) (codes []seal.Secret, err error) {
	text, err := userfile.ReadFile(name, userfile.MaxSecret)
	if err != nil {
		return nil, err
	}
	if _, err := seal.RecoveryKEK(seal.NewSecret(text)); err == nil { // a single code may span lines
		return []seal.Secret{seal.NewSecret(text)}, nil
	}
	for line := range bytes.SplitSeq(bytes.TrimSpace(text), []byte("\n")) {
		if len(codes) > 0 && len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		codes = append(codes, seal.NewSecret(line))
		if _, err := seal.RecoveryKEK(codes[len(codes)-1]); err != nil {
			return nil, err
		}
	}
	return codes, nil
}

// adviseManual says to which command the flags in the hint of a failed restore belong.
// A wrong code also looks like a gap, but stopping there would lose all writes since a rotation.
func adviseManual(err error, at string) error {
	if errors.Is(err, errLaterWithheld) || blobstore.Withheld(err) {
		return err
	}
	if f := fault.From(err); errors.Is(err, carryover.ErrRetiredCA) {
		return fault.Advise(err, f.WithHint("%s\n  To use that flag, stop this member and run `holdfast restore` on its host", f.Hint))
	}
	if errors.Is(err, errLaterUnread) {
		return fault.Advise(err, errLaterUnread.WithHint("after a rotation, %s. To restore anyway, stop this member and run `holdfast restore` on its host, with the same --history and --at, and with --stop-at-gap", allCodesHint))
	}
	if errors.Is(err, backupfile.ErrWrongCode) {
		if at != "" {
			return fault.Advise(err, backupfile.ErrWrongCode.WithHint(allCodesHint))
		}
		return fault.Advise(err, backupfile.ErrWrongCode.WithHint("store the newest recovery code of the chosen history in the file of cluster.restore.code-file; the member reads it again. "+
			"To see which code each backup needs, run `holdfast backup list FROM`"))
	}
	if f := fault.From(err); at != "" {
		return fault.Advise(err, f.WithHint("cluster.restore.at is %s. Choose a time that `holdfast backup list FROM` shows for the history, or remove the value to restore the newest state", at))
	} else if strings.Contains(f.Hint, " --") {
		return fault.Advise(err, f.WithHint("%s\n  To use these flags, stop this member and run `holdfast restore` on its host", f.Hint))
	}
	return err
}
