package health

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// maxCollisions is the maximum number of colliding certificates that the status lists.
const maxCollisions = 10

// nameCollisions lists the client certificates whose requester chose the name of another subject or
// user. Such a certificate predates that identity, or was issued by an earlier release.
func (o *Monitor) nameCollisions(ctx context.Context) (needs []admintypes.StatusNeed) {
	if o.Authority == nil || o.Authority.ClusterIssuers.Root() == nil {
		return nil
	}
	list, err := o.Authority.Inventory.Collisions(ctx)
	if err != nil {
		return []admintypes.StatusNeed{{Reason: needNameCollision, What: fmt.Sprintf("cannot check the common names of certificates: %v", err), Remedy: "check this member's log"}}
	}
	for _, c := range list[:min(len(list), maxCollisions)] {
		needs = append(needs, admintypes.StatusNeed{
			Reason: needNameCollision,
			What:   fmt.Sprintf("name collision: %q holds a client certificate from CA %s with the common name %q, which belongs to another subject or user", c.By, c.Authority, c.Subject),
			Remedy: "if its holder should have access, issue a replacement first. Then run `holdfast credential revoke " + c.ID + "`",
		})
	}
	if len(list) > maxCollisions {
		needs = append(needs, admintypes.StatusNeed{Reason: needNameCollision, What: "more client certificates have the name of another subject or user", Remedy: "resolve the listed collisions to see the others"})
	}
	return needs
}
