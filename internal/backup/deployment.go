package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// deployment records what the section cluster.backup has done to the cluster. Its row exists only
// in clusters that have had cluster.backup.public-key in their configuration.
type deployment struct {
	Cluster uint64   `json:"cluster,string"`           // the cluster that IDs and Scheduled describe
	IDs     []string `json:"ids"`                      // see backupfile.Info.Deployments
	Founder uint64   `json:"founder,string,omitempty"` // see backupfile.Info.Founder
	// Signer is the founder's first signing key, and Secret is the ID of the join secret from which
	// it is derived.
	Signer ed25519.PublicKey `json:"signer,omitempty"`
	Secret string            `json:"secret,omitempty"`
	// Kept is the ID of the recovery code, possibly empty, that stayed in force instead of the code
	// of the public key.
	Kept      *string   `json:"kept,omitempty"`
	Scheduled bool      `json:"scheduled,omitempty"` // the cluster has had a schedule
	Previous  *Schedule `json:"previous,omitempty"`  // the schedule that a restore has deleted
	// Restored is backupfile.Info.Restored for Cluster. It is nil until Seed has recorded it.
	Restored   *string `json:"restored,omitempty"`
	RestoredAt string  `json:"restoredAt,omitempty"`
}

// maxDeployments limits the size of a header.
const maxDeployments = 8

// leftOverAfter is how long a running cluster sees a new request in cluster.restore until it treats
// the request like its own. An admin may edit the file shortly before emptying the members.
const leftOverAfter = 10 * time.Minute

// Seed gives the cluster the recovery code of key and a schedule for the destination to, which may
// be empty. It does so once, and never replaces a code or a schedule. restored and at are the request
// in cluster.restore. Seed has no effect in a drill or after a failover to another cluster. It is
// not safe for concurrent use.
func (s *Service) Seed(ctx context.Context, key *backupfile.PublicKey, secret certs.JoinSecret, to, restored, at string) error {
	if of, err := s.DrillOf(ctx); err != nil || of != "" || s.o.Core.FailedOver() {
		return err
	}
	if s.request != restored+at {
		s.request, s.requestSince = restored+at, s.o.Now()
	}
	leftOver := restored != "" && s.o.Now().Sub(s.requestSince).Abs() >= leftOverAfter
	for {
		var d deployment
		revision, err := s.space.Load(ctx, []byte(caspace.DeploymentRow), true, &d)
		if err != nil {
			return err
		}
		rows, conditions := map[string][]byte{}, []state.Compare{caspace.Unchanged([]byte(caspace.DeploymentRow), revision)}
		switch {
		case !slices.Contains(d.IDs, key.Code):
			d.IDs = append(d.IDs[max(0, len(d.IDs)+1-maxDeployments):], key.Code)
			conditions, err = s.seedCode(ctx, &d, key, secret, rows, conditions)
		case d.Cluster != s.o.Cluster: // a restored copy may belong to another deployment
			d.Cluster, d.IDs, d.Scheduled = s.o.Cluster, []string{key.Code}, false
			if restored != "" { // otherwise, the cluster still comes from its predecessor's request
				d.Restored, d.RestoredAt = &restored, at
			}
		case d.Restored == nil, leftOver && (*d.Restored != restored || cmp.Or(d.RestoredAt, at) != at):
			if d.Restored != nil {
				s.o.Log.Warn("cluster.restore has no effect while members have data; a later restore of that request needs cluster.restore.replaces")
			}
			d.Restored, d.RestoredAt = &restored, at
		case to != "" && !d.Scheduled:
			err = s.seedSchedule(ctx, d, to)
			d.Scheduled, d.Previous = true, nil
		default:
			return nil
		}
		if err == nil {
			rows[caspace.DeploymentRow], err = json.Marshal(d)
		}
		if err == nil {
			_, err = s.putIf(ctx, conditions, rows)
		}
		if err != nil {
			return err
		}
	}
}

// seedCode adds the rows that activate the recovery code of key, and the conditions for writing
// them. A cluster that has a code or a schedule keeps its keys.
func (s *Service) seedCode(ctx context.Context, d *deployment, key *backupfile.PublicKey, secret certs.JoinSecret, rows map[string][]byte, conditions []state.Compare) ([]state.Compare, error) {
	previous, err1 := s.space.Get(ctx, []byte(caspace.SealedSignerRow), false)
	code, err2 := s.recoveryCodeID(ctx)
	schedule, err3 := s.scheduled(ctx)
	if err := cmp.Or(err1, err2, err3); err != nil || code == key.Code {
		return conditions, err
	}
	if code != "" || schedule != nil {
		d.Kept = &code
		return conditions, nil
	}
	next, err := key.Signer(secret)
	if err != nil {
		return nil, err
	}
	var signer ed25519.PrivateKey
	if previous != nil { // standbys know this key
		signer, err = s.signer(ctx, true)
	}
	if err := cmp.Or(err, s.checkLevel(ctx, rotationLevel)); err != nil {
		return nil, err
	}
	if err := s.signerRows(ctx, signer, next, rows); err != nil {
		return nil, err
	}
	d.Founder, d.Secret = s.o.Cluster, secret.ID()
	d.Signer, _ = next.Public().(ed25519.PublicKey)
	rows[caspace.RecoveryRow], err = json.Marshal(Recovery{Recovery: key.Recovery, Created: s.o.Now().UTC().Truncate(time.Second), By: s.o.System.String()})
	if err != nil {
		return nil, err
	}
	conditions = append(conditions, caspace.Absent([]byte(caspace.RecoveryRow)), caspace.Unchanged([]byte(caspace.SealedSignerRow), caspace.Revision(previous)))
	return conditions, s.o.Core.RecordControl(s.o.System, actionRecovery, key.Code+" from cluster.backup.public-key")
}

// seedSchedule creates a schedule unless there is one. A restored cluster gets the intervals, the
// retention period and the recipients of its predecessor.
func (s *Service) seedSchedule(ctx context.Context, d deployment, to string) error {
	if have, err := s.readSchedule(ctx); err != nil || have.view != nil {
		return err
	}
	if d.Previous != nil {
		suspension, err := s.Suspension(ctx)
		if err != nil || suspension == nil { // an admin has removed the suspended schedule
			return err
		}
	}
	if err := cmp.Or(CheckConfigured(to), s.KeepRootKey(ctx)); err != nil { // the first backup must include the key
		return err
	}
	_, err := s.putSchedule(ctx, s.o.System, to, true, false, func(have stored) (want draft, err error) {
		if have.view != nil {
			return want, errScheduleContended
		}
		if d.Previous != nil {
			have.view = d.Previous.view()
		}
		want.probe, want.keepImplied = true, d.Previous == nil && d.Founder != s.o.Cluster
		want.view, err = ApplyChange(backuptypes.ScheduleChange{To: to}, have.view)
		return want, err
	})
	return err
}

// SigningSecret returns the ID of the join secret from which the current signing key is derived,
// or "".
func (s *Service) SigningSecret(ctx context.Context) (string, error) {
	var d deployment
	if _, err := s.readJSON(ctx, caspace.DeploymentRow, false, &d); err != nil || d.Secret == "" {
		return "", err
	}
	signer, err := s.signer(ctx, true)
	if err != nil || !d.Signer.Equal(signer.Public()) {
		return "", err
	}
	return d.Secret, nil
}

// Seeded reports whether Seed has made this cluster part of a deployment.
func (s *Service) Seeded(ctx context.Context) (bool, error) {
	var d deployment
	_, err := s.readJSON(ctx, caspace.DeploymentRow, true, &d)
	return d.Cluster == s.o.Cluster, err
}

// SeedsAnew reports whether Seed would begin backups that continue neither a schedule nor a
// restored cluster of the deployment of key.
func (s *Service) SeedsAnew(ctx context.Context, key *backupfile.PublicKey) (bool, error) {
	var d deployment
	_, err1 := s.readJSON(ctx, caspace.DeploymentRow, true, &d)
	schedule, err2 := s.scheduled(ctx)
	drill, err3 := s.DrillOf(ctx)
	return !slices.Contains(d.IDs, key.Code) && d.Previous == nil && schedule == nil && drill == "" && !s.o.Core.FailedOver(), cmp.Or(err1, err2, err3)
}

// KeptCode reports whether the recovery code of cluster.backup.public-key never took effect, and
// no admin has created a code since.
func (s *Service) KeptCode(ctx context.Context) (bool, error) {
	var d deployment
	if _, err := s.readJSON(ctx, caspace.DeploymentRow, true, &d); err != nil || d.Kept == nil {
		return false, err
	}
	code, err := s.recoveryCodeID(ctx)
	return code == *d.Kept, err
}

// RememberSchedule returns the request that lets Seed recreate a schedule after a restore. The
// arguments are the values of caspace.DeploymentRow, which may be nil, and of the schedule's row.
func RememberSchedule(row, schedule []byte) (state.Request, error) {
	var d deployment
	if row != nil {
		if err := json.Unmarshal(row, &d); err != nil {
			return nil, fmt.Errorf("cannot decode row %s: %w", caspace.DeploymentRow, err)
		}
	}
	d.Previous = new(Schedule)
	if err := json.Unmarshal(schedule, d.Previous); err != nil {
		return nil, fmt.Errorf("cannot decode row %s: %w", caspace.ScheduleRow, err)
	}
	row, err := json.Marshal(d)
	return caspace.Put([]byte(caspace.DeploymentRow), row), err
}

// CheckConfigured returns an error unless to is a valid value of cluster.backup.to.
func CheckConfigured(to string) error {
	if err := blobstore.CheckDestination(to); err != nil {
		return err
	}
	if u, err := url.Parse(to); err == nil && blobstore.IsURL(to) {
		if strings.Contains(u.Query().Get("endpoint"), "@") {
			return blobstore.ErrDestination.WithHint("remove the user and the password from the endpoint; S3 credentials come from the environment")
		}
		return blobstore.CheckParameters(u.Query())
	}
	if !filepath.IsAbs(to) {
		return blobstore.ErrDestination.WithHint("specify s3://BUCKET/PREFIX, or the absolute path of a directory that all members share")
	}
	return nil
}

// OpenConfigured opens cluster.backup.to for an empty member. A directory must exist, because
// its absence does not show that there are no backups.
func OpenConfigured(ctx context.Context, to, dataDir string, getenv func(string) string) (blobstore.Store, error) {
	if err := CheckConfigured(to); err != nil {
		return nil, err
	}
	if !blobstore.IsURL(to) {
		if _, err := blobstore.Stat(ctx, to); err != nil {
			return nil, err
		}
	}
	if err := checkDirectory(ctx, to, dataDir, ownSandbox()); err != nil {
		return nil, err
	}
	return blobstore.At(to, getenv)
}
