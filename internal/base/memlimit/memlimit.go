// Package memlimit finds out how much memory the process may use, so that caches can take a share.
//
// It only reads the limits, and sets none. A limit that cannot be read counts as absent. The limits
// of cgroups are expected at their usual mount points.
package memlimit

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
)

// none is the lowest value that means no limit. Version 1 of cgroups shows nearly math.MaxInt64.
const none = math.MaxInt64 / 2

// Bytes returns the lowest of GOMEMLIMIT and the limits of the process's cgroups, or 0 if there is none.
func Bytes() int64 {
	if limit := min(debug.SetMemoryLimit(-1), cgroupLimit(os.DirFS("/"))); limit < none {
		return limit
	}
	return 0
}

// cgroupLimit checks the process's cgroup and all its parents. In a container without a cgroup
// namespace, only the root of the mounted hierarchy exists, and that root is the container's cgroup.
func cgroupLimit(root fs.FS) int64 {
	limit := int64(none)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // other systems have no cgroups
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		mount, file := "sys/fs/cgroup", "memory.max"
		if slices.Contains(strings.Split(controllers, ","), "memory") {
			mount, file = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
		} else if controllers != "" {
			continue
		}
		for group = path.Clean("/" + group); ; group = path.Dir(group) {
			text, _ := fs.ReadFile(root, path.Join(mount, group, file))
			if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n > 0 {
				limit = min(limit, n)
			}
			if group == "/" {
				break
			}
		}
	}
	return limit
}
