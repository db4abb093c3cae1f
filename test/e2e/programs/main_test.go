package programs

import (
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	os.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin") // for dockerd and nginx
	m.Run()
}
