package memlimit

import (
	"testing"
	"testing/fstest"
)

func TestCgroupLimit(t *testing.T) {
	const groups, v1, v2 = "proc/self/cgroup", "sys/fs/cgroup/memory/", "sys/fs/cgroup/"
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no cgroups":         {nil, none},
		"no limit":           {map[string]string{groups: "0::/a\n", v2 + "a/memory.max": "max\n"}, none},
		"no limit in v1":     {map[string]string{groups: "4:memory:/\n", v1 + "memory.limit_in_bytes": "9223372036854771712\n"}, none},
		"a parent's limit":   {map[string]string{groups: "0::/a/b\n", v2 + "a/b/memory.max": "9\n", v2 + "a/memory.max": "7\n"}, 7},
		"a container in v1":  {map[string]string{groups: "5:cpu:/x\n4:memory:/docker/1\n", v1 + "memory.limit_in_bytes": "5\n"}, 5},
		"another controller": {map[string]string{groups: "5:cpu:/x\n", v2 + "x/memory.max": "3\n"}, none},
	} {
		root := fstest.MapFS{}
		for file, text := range c.files {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := cgroupLimit(root); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
