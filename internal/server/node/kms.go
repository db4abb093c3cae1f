package node

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/pki/kmskeys"
)

// newKMSKeys returns the member's key management service.
func (n *Node) newKMSKeys() *kmskeys.Keys {
	o := kmskeys.Options{
		Core: n.core, System: system, Cluster: n.disk.store.Cluster(), Now: n.env.Now, Rand: n.env.Rand, Log: n.log,
		DependsOn: n.disk.data.Keys().Clusters,
		Certify:   kmsCertificates{n.authority, n.core, n.config, n.disk.store.Member()}.issue,
	}
	if n.pki != nil {
		o.Secrets = n.pki.secret
	}
	return kmskeys.New(o)
}

// neededKMSKeys lists the disabled keys with which a client has tried to decrypt, on any reachable
// member.
func (o *overview) neededKMSKeys(ctx context.Context) (needs []StatusNeed) {
	all := o.kmsKeys.Refusals()
	for _, p := range o.replica.Status().Peers {
		if c := o.contacts.of(p.ID); c.answers && c.report != nil {
			all = append(all, c.report.KMSRefusals...)
		}
	}
	refusals, err := o.kmsKeys.Unresolved(ctx, all)
	if err != nil {
		return []StatusNeed{{Reason: needKMSKey, What: fmt.Sprintf("cannot read the disabled KMS keys: %v", err), Remedy: "check this member's log"}}
	}
	for _, r := range refusals {
		needs = append(needs, StatusNeed{
			Reason: needKMSKey,
			What:   fmt.Sprintf("a client needs the disabled KMS key %s; refused decryptions: %d, most recently at %s", r.KeyID, r.Count, r.Last.UTC().Format(time.RFC3339)),
			Remedy: fmt.Sprintf("if the client should be able to read its data, run `holdfast kms enable %s`; `holdfast audit show` identifies the client", r.KeyID),
		})
	}
	return needs
}
