package health

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/store/state"
)

// quotaWarning is the share of the quota above which the store is a problem. The alert
// HoldfastStoreFills has the same threshold.
const quotaWarning = 0.8

const findUsage = "run `holdfast top --by prefix` to see what uses the space"

// fillReasons are the problems that a rolling restart must not wait for.
const fillReasons = "store-fills,disk-fills"

// quotaRemedy returns the ways to get below the quota. The rolling restart ignores the given reasons.
func (a *assessment) quotaRemedy(ignore string) string {
	shrink := compactRemedy
	if a.own.OnDemand {
		shrink = "delete unneeded keys"
	}
	return findUsage + "\neither " + shrink +
		"\nor raise limits.quota-bytes (--quota-backend-bytes), and restart one member at a time; wait for `holdfast status --check --ignore " + ignore + "` in between"
}

func (a *assessment) diskRemedy() string {
	return findUsage + "\neither free up space on that disk, or enlarge it\nor " + a.remedies.shrink
}

func (a *assessment) storeFills() bool {
	return a.Quota > 0 && float64(a.firmSize()) > quotaWarning*float64(a.Quota)
}

// firmSize returns the size of the store without the history that gives way to writes.
func (a *assessment) firmSize() int64 { return a.SizeInUse - a.own.Reclaimable }

// lowDisk describes the disk of a member if it has too little space for a NOSPACE alarm to clear.
// Otherwise, it returns the empty string. That level is lower on a small volume.
func (a *assessment) lowDisk(id string) string {
	r := a.reports[id]
	if r == nil || r.FreeDisk < 0 || r.Reserve < 0 || r.FreeDisk >= diskspace.ClearLevel(r.Reserve, r.TotalDisk) {
		return ""
	}
	return fmt.Sprintf("the disk of %s has %s free, and the reserve is %s", a.NameOf(id), userfile.BinarySize(r.FreeDisk), userfile.BinarySize(r.Reserve))
}

// assessSpace warns before the quota or a disk stops writes. It omits what an alarm already says.
func (a *assessment) assessSpace() {
	explained := func(cause string) bool {
		return slices.ContainsFunc(a.AlarmDetails, func(x admintypes.StatusAlarm) bool { return strings.HasPrefix(x.Cause, cause) })
	}
	if a.storeFills() && !explained(a.storeUses()) {
		a.Report(problem.StoreFills, fmt.Sprintf("%s, which is %.0f%% of its quota of %s; etcd writes stop at the quota",
			a.storeUses(), math.Floor(100*float64(a.firmSize())/float64(a.Quota)), userfile.BinarySize(a.Quota)), a.quotaRemedy(fillReasons))
	}
	for _, m := range a.Members {
		if low := a.lowDisk(m.ID); low != "" && !explained(low) {
			a.Report(problem.DiskFills, low+"; writes stop at the reserve", a.diskRemedy())
		}
	}
}

func (a *assessment) storeUses() string {
	text := "the store uses " + userfile.BinarySize(a.firmSize())
	if a.own.Reclaimable > 0 {
		text += " without its history"
	}
	return text
}

// noSpace explains the NOSPACE alarm of a member. If the alarm has no replicated cause, noSpace
// infers the cause from the current sizes.
func (a *assessment) noSpace(id string, causes state.AlarmCause) (cause, remedy string) {
	name, r, low := a.NameOf(id), a.reports[id], a.lowDisk(id)
	disk, quota := causes&state.CauseDisk != 0, causes == state.CauseQuota
	exceeded := a.Quota > 0 && a.firmSize() > a.Quota
	clears := a.own.ClearsQuota && causes&state.CauseUnknown == 0
	afterward := "then " + a.remedies.disarm
	if clears {
		afterward = "the alarm clears automatically when there is room"
	}
	shrinkOrRaise := a.quotaRemedy("no-space,"+fillReasons) + "\n" + afterward

	switch {
	case low != "" && (disk || !quota && !exceeded):
		outcome := "the alarm clears automatically"
		if disk && causes != state.CauseDisk {
			outcome = "the alarm also has another cause, which remains"
		}
		return low, fmt.Sprintf("%s\n%s when %s are free", a.diskRemedy(), outcome, userfile.BinarySize(diskspace.ClearLevel(r.Reserve, r.TotalDisk)))
	case disk && r == nil:
		return name + " ran out of disk space and is now unreachable", "free up space on that member's disk, and start the member; it then clears the alarm"
	case exceeded:
		return a.storeUses() + ", and its quota is " + userfile.BinarySize(a.Quota), shrinkOrRaise
	case disk:
		return name + " ran out of disk space, but has enough space now", a.remedies.disarm
	case a.Quota > 0 && a.firmSize()+a.largest > a.Quota:
		return a.storeUses() + ", and a request would have exceeded its quota of " + userfile.BinarySize(a.Quota), shrinkOrRaise
	case quota && clears:
		return "the store reached the quota of " + name + ", and has not shrunk enough since", shrinkOrRaise
	case quota:
		return "the store reached the quota of " + name + ", and now uses " + userfile.BinarySize(a.SizeInUse),
			"if that is below the quota of every member, " + a.remedies.disarm + "\notherwise, " + findUsage
	case r == nil:
		return name + " ran out of quota or disk space and is now unreachable", "check that member and free up space, then " + a.remedies.disarm
	}
	return name + " ran out of quota or disk space, but has enough space now", a.remedies.disarm
}
