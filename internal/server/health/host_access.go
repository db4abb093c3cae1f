package health

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
)

// This file collects the access that is set up on the members' hosts, outside the replicated state.

// hostReport is the part of a member's report that describes such access.
type hostReport struct {
	Slots      []admintypes.SealSlot `json:"keySlots"`
	AuditTo    []string              `json:"auditTo,omitempty"`
	AdminGroup string                `json:"adminGroup,omitempty"` // set only if the admin socket is open
}

// reportHost is used only under `holdfast server`, whose peers are always authenticated.
func (m *Monitor) reportHost(host *hostadmin.Host) *hostReport {
	r := &hostReport{Slots: m.Data.Keys().State().Slots}
	if host.Socket != "" {
		r.AdminGroup = m.Config.Listen.AdminGroup
	}
	for _, t := range m.Exports.Status() {
		r.AuditTo = append(r.AuditTo, t.Target)
	}
	return r
}

// memberHost is the current hostReport of a member.
type memberHost struct {
	*hostReport
	id   uint64
	name string
}

// hosts asks all members for their reports. unlisted names the members that are unreachable or run
// an earlier release.
func (m *Monitor) hosts(ctx context.Context) (hosts []memberHost, unlisted []string, err error) {
	members, err := m.Members(ctx)
	if err != nil {
		return nil, nil, err
	}
	m.askAll(ctx)
	reports := m.reports()
	for i, name := range member.UniqueNames(members) {
		if r := reports[admintypes.HexID(members[i].ID)]; r == nil || r.Host == nil {
			unlisted = append(unlisted, name)
		} else {
			hosts = append(hosts, memberHost{r.Host, members[i].ID, name})
		}
	}
	return hosts, unlisted, nil
}

// AdminGroups implements subjects.Options.AdminGroups.
func (m *Monitor) AdminGroups(ctx context.Context) (groups []admintypes.AdminGroup, unlisted []string, err error) {
	hosts, unlisted, err := m.hosts(ctx)
	for _, h := range hosts {
		if h.AdminGroup != "" {
			groups = append(groups, admintypes.AdminGroup{Group: h.AdminGroup, Member: h.name})
		}
	}
	return groups, unlisted, err
}

// ExportTargets implements authority.Options.ExportTargets.
func (m *Monitor) ExportTargets(ctx context.Context, kind string) (page pkitypes.CredentialPage, err error) {
	page.Credentials, err = m.Backups.ExportTargets(ctx)
	if err != nil || kind != "" && kind != pkitypes.KindKeySlot && kind != pkitypes.KindAuditDestination {
		return page, err
	}
	var hosts []memberHost
	hosts, page.Unlisted, err = m.hosts(ctx)
	for _, h := range hosts {
		list, err := h.exportTargets(ctx, m.Authority.Inventory)
		if err != nil {
			return page, err
		}
		page.Credentials = append(page.Credentials, list...)
	}
	return page, err
}

// exportTargets lists the member's audit destinations and key slots. The slot of the member's own KEK is
// included only if an admin has supplied that key.
func (h memberHost) exportTargets(ctx context.Context, inventory *authority.Inventory) (list []pkitypes.Credential, err error) {
	for _, slot := range h.Slots {
		added, err := inventory.KeySlotAddition(ctx, h.id, slot.Key)
		if err != nil {
			return nil, err
		}
		removal := fmt.Sprintf("run `holdfast seal slots remove %d --member %s`", slot.ID, shell.Quote(h.name))
		if slot.InUse || slot.Unavailable {
			if added.By == "" {
				continue
			}
			removal = "replace the key with `holdfast rotate kek --member " + shell.Quote(h.name) + "`"
		}
		list = append(list, added.ExportTarget(pkitypes.KindKeySlot, fmt.Sprintf("%s/%d", h.name, slot.ID), slot.Key, removal))
	}
	for i, to := range h.AuditTo {
		list = append(list, pkitypes.Addition{}.ExportTarget(pkitypes.KindAuditDestination, fmt.Sprintf("%s/%d", h.name, i+1), to,
			"restart member "+h.name+" without this --audit-to destination"))
	}
	for i := range list {
		list[i].Member = admintypes.HexID(h.id)
	}
	return list, nil
}
