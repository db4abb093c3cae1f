package certificates

import (
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// The names of the cluster's two roots.
const (
	clusterRoot  = "root"
	servicesRoot = "services"
)

// treeRow is a CA in the tree.
type treeRow struct {
	pkitypes.Info
	Depth   int
	Last    bool // no later row has the same parent
	Outside bool // the row stands for an issuer outside the cluster, and has only a Subject
}

// tree returns all CAs, each followed by the CAs that it has signed.
func tree(all []pkitypes.Info) []treeRow {
	chains := map[string][]*x509.Certificate{}
	for _, i := range all {
		if i.Mode == pkitypes.ModeExternal || i.Mode == pkitypes.ModeSelfSigned {
			chains[i.Name], _ = certs.ParseCertificates([]byte(i.Chain)) // a CA without a chain stays at the top
		}
	}
	children := map[string][]treeRow{} // by the name of the parent; an outside issuer is "/" and its subject
	for _, i := range all {
		parent := parentOf(i, all, chains)
		if parent == "" && i.Mode == pkitypes.ModeExternal && !i.Waiting {
			if parent = "/" + i.Issuer; children[parent] == nil {
				children[""] = append(children[""], treeRow{Name: parent, Subject: i.Issuer, Outside: true})
			}
		}
		children[parent] = append(children[parent], treeRow{Info: i})
	}
	var rows []treeRow
	var add func(parent string, depth int)
	add = func(parent string, depth int) {
		for n, row := range children[parent] {
			row.Depth, row.Last = depth, n == len(children[parent])-1
			rows = append(rows, row)
			add(row.Name, depth+1)
		}
	}
	add("", 0)
	return rows
}

// parentOf returns the name of the CA in all that has signed i, or "" if there is none. A parent
// has a shorter chain than its child, which rules out cycles.
func parentOf(i pkitypes.Info, all []pkitypes.Info, chains map[string][]*x509.Certificate) string {
	own := chains[i.Name]
	at := slices.IndexFunc(all, func(p pkitypes.Info) bool {
		switch i.Mode { // the other modes have no parent
		case pkitypes.ModeRole:
			return p.Name == clusterRoot
		case pkitypes.ModeInternal:
			return p.Mode == pkitypes.ModeRoot && p.Name == i.Above
		case pkitypes.ModeExternal:
			other := chains[p.Name]
			return len(other) > 0 && len(other) < len(own) && own[1].Equal(other[0])
		}
		return false
	})
	if at < 0 {
		return ""
	}
	return all[at].Name
}

// Kind describes the purpose of the CA.
func (r treeRow) Kind() string {
	switch name := baseName(r.Name); {
	case r.Outside:
		return "Outside the cluster"
	case name == clusterRoot:
		return "Cluster root"
	case name == servicesRoot:
		return "Services root"
	case r.Mode == pkitypes.ModeRole:
		return "Built-in issuer"
	case r.Mode == pkitypes.ModeInternal:
		return "Internal CA"
	case r.Mode == pkitypes.ModeExternal:
		return "External CA"
	}
	return "Self-signed CA"
}

// State returns the most important fact about the CA. As in `holdfast status`, a CA expires soon
// during its last 90 days, or the last quarter of its lifetime if that is shorter.
func (r treeRow) State() badge {
	switch {
	case r.Waiting || r.NotAfter == nil || r.NotBefore == nil:
		return badge{"Waiting for its certificate", "warn"}
	case r.Importing != nil:
		return badge{"Import incomplete", "warn"}
	case strings.HasSuffix(r.Name, ".next"):
		return badge{"Staged", "accent"}
	case r.Name != baseName(r.Name):
		return badge{"Previous generation", ""}
	case r.Ended != nil:
		return badge{"Disabled", ""}
	case time.Now().After(*r.NotAfter):
		return badge{"Expired", "bad"}
	case time.Until(*r.NotAfter) < min(90*24*time.Hour, r.NotAfter.Sub(*r.NotBefore)/4):
		return badge{"Expires soon", "warn"}
	}
	return badge{"Active", "ok"}
}

// filterTree keeps the rows whose name or subject contains text, and their ancestors.
func filterTree(rows []treeRow, text string) (kept []treeRow) {
	needed := -1 // depth of the next ancestor to keep
	for _, row := range slices.Backward(rows) {
		if row.Depth == needed || strings.Contains(strings.ToLower(row.Name+"\n"+row.Subject), strings.ToLower(text)) {
			kept, needed = append(kept, row), row.Depth-1
		}
	}
	slices.Reverse(kept)
	for i := range kept {
		kept[i].Last = kept[i].Last || i+1 == len(kept) || kept[i+1].Depth < kept[i].Depth
	}
	return kept
}
