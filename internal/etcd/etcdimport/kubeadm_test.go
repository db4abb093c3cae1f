package etcdimport

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestKubeadmPeersComeFromTheStoredPods(t *testing.T) {
	t.Parallel()
	const pods, flag = "/registry/pods/", "--initial-advertise-peer-urls="
	d := sample()
	d.put(9, 0, 9, 1, pods+"kube-system/etcd-a", "k8s\x00\xff\x1a\x2c"+flag+"https://a:2380\x1a\x08--name=a", 0)
	d.put(10, 0, 10, 1, pods+"kube-system/etcd-b", `{"command":["`+flag+`https://b-1:2380,https://[::1]:2380","--name=b"]}`, 0)
	d.put(11, 0, 11, 1, pods+"default/etcd-c", flag+"https://unrelated:2380", 0)
	d.put(12, 0, 12, 1, pods+"kube-system/etcd-d", flag+"https://removed:2380", 0)
	d.gone(13, 0, pods+"kube-system/etcd-d")
	db, err := Open(d.write(t, filepath.Join(t.TempDir(), "snapshot")), "")
	check(t, err)
	defer func() { check(t, db.Close()) }()
	for own, want := range map[string]string{
		"https://practice:2380":               "",
		"https://a:2380":                      "https://[::1]:2380 https://b-1:2380",
		"https://b-1:2380 https://[::1]:2380": "https://a:2380",
	} {
		if got, err := db.KubeadmPeers(strings.Fields(own)); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v, want %q", own, got, err, want)
		}
	}
}

func TestKubeadmPeersComeFromLeasesIfPodsAreEncrypted(t *testing.T) {
	t.Parallel()
	d := sample()
	d.put(9, 0, 9, 1, "/registry/masterleases/192.0.2.1", "k8s:enc:", 0)
	d.put(10, 0, 10, 1, "/registry/masterleases/192.0.2.2", "k8s:enc:", 0)
	d.put(11, 0, 11, 1, "/registry/pods/kube-system/etcd-a", "k8s:enc:", 0)
	db, err := Open(d.write(t, filepath.Join(t.TempDir(), "snapshot")), "")
	check(t, err)
	defer func() { check(t, db.Close()) }()
	for own, want := range map[string]string{"https://192.0.2.9:2380": "", "https://192.0.2.1:2380": "https://192.0.2.2:2380"} {
		if got, err := db.KubeadmPeers([]string{own}); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v, want %q", own, got, err, want)
		}
	}
}
