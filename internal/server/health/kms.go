package health

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// neededKMSKeys lists the disabled keys with which a client has tried to decrypt, on any reachable
// member.
func (o *Monitor) neededKMSKeys(ctx context.Context) (needs []admintypes.StatusNeed) {
	all := o.KMSKeys.Refusals()
	for _, p := range o.Replica.Status().Peers {
		if c := o.contacts.of(p.ID); c.answers && c.report != nil {
			all = append(all, c.report.KMSRefusals...)
		}
	}
	refusals, err := o.KMSKeys.Unresolved(ctx, all)
	if err != nil {
		return []admintypes.StatusNeed{{Reason: needKMSKey, What: fmt.Sprintf("cannot read the disabled KMS keys: %v", err), Remedy: "check this member's log"}}
	}
	for _, r := range refusals {
		needs = append(needs, admintypes.StatusNeed{
			Reason: needKMSKey,
			What:   fmt.Sprintf("a client needs the disabled KMS key %s; refused decryptions: %d, most recently at %s", r.KeyID, r.Count, r.Last.UTC().Format(time.RFC3339)),
			Remedy: fmt.Sprintf("if the client should be able to read its data, run `holdfast kms enable %s`; `holdfast audit show` identifies the client", r.KeyID),
		})
	}
	return needs
}
