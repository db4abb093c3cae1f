// Package chart tests the templates of the Helm chart without a Kubernetes cluster. TestHelm in
// test/e2e/packages runs the chart on a node.
package chart
