// Package upstream compares Holdfast with the original etcd, and exchanges data with etcd's tools.
package upstream
