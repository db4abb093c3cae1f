package health

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// methodDirectory is the peer call that tests a backup directory. Its response is empty, or says why
// the member cannot use the directory.
const methodDirectory = "node/backup-directory"

// AskVoters implements backup.Options.AskVoters.
func (m *Monitor) AskVoters(ctx context.Context, probe backup.SharedProbe) (map[string]error, error) {
	question, err := json.Marshal(probe)
	if err != nil {
		return nil, err
	}
	members, err := m.Members(ctx)
	if err != nil {
		return nil, err
	}

	answers := map[string]error{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, voter := range members {
		if voter.Learner || voter.ID == m.MemberID() {
			continue
		}
		asking.Go(func() {
			text, err := m.Replica.Call(ctx, voter.ID, methodDirectory, question)
			if err != nil {
				err = backup.ErrUnchecked
			} else if len(text) > 0 {
				err = errors.New(string(text))
			}

			mu.Lock()
			defer mu.Unlock()
			answers[cmp.Or(voter.Name, admintypes.HexID(voter.ID))] = err
		})
	}
	asking.Wait()
	return answers, nil
}

// serveDirectory handles a request from another member.
func (m *Monitor) serveDirectory(ctx context.Context, from policy.Principal, question []byte) ([]byte, error) {
	if from.Kind() != policy.Member {
		return nil, state.ErrPermissionDenied
	}
	var probe backup.SharedProbe
	if len(question) > maxReport || json.Unmarshal(question, &probe) != nil {
		return nil, fault.New(fault.Invalid, "invalid request to test a backup directory")
	}
	if err := m.Backups.AnswerProbe(ctx, probe); err != nil {
		return []byte(backupplan.Reason(err)), nil
	}
	return nil, nil
}

// assessDirectory reports the voters that do not see the backups which the leader sees.
func (a *assessment) assessDirectory(b *backuptypes.Status) {
	p := b.Progress
	if p == nil || p.Base == "" || p.Failed != "" || !p.Missing.IsZero() {
		return // the leader does not see them either
	}
	for _, voter := range a.members {
		r := a.reports[admintypes.HexID(voter.ID)]
		if voter.Learner || r == nil || r.BackupDirectory == "" {
			continue
		}
		a.Report(problem.BackupNotShared, fmt.Sprintf("%s does not share the backup directory %s with the leader: %q", voter.Name, b.Schedule.To, r.BackupDirectory),
			"mount the same file system at "+b.Schedule.To+" on every member")
	}
}
