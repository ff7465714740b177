// Makes Kubernetes' test server a child process. go_suites.py puts startProcess in the place of the
// function that starts an embedded etcd.

package testserver

import (
	"go.etcd.io/etcd/server/v3/embed"
	"raft-kv.test/process"
)

// server has the methods of an embedded etcd that the test server calls.
type server struct {
	*process.Process
	Server *server
	url    string
}

func startProcess(config *embed.Config) (*server, error) {
	client, peer := "http://"+process.FreeAddress(), "http://"+process.FreeAddress()
	progress := config.ExperimentalWatchProgressNotifyInterval
	child, err := process.Start(process.Flags{
		"data-dir":                    config.Dir,
		"listen-client-urls":          client,
		"advertise-client-urls":       client,
		"listen-peer-urls":            peer,
		"initial-advertise-peer-urls": peer,
		"initial-cluster":             "default=" + peer,
		// Hundreds of subtests start a store, and each waits for an election.
		"election-timeout":   100,
		"heartbeat-interval": 10,

		"experimental-watch-progress-notify-interval": progress,
	})
	if err != nil {
		return nil, err
	}
	s := &server{Process: child, url: client}
	s.Server = s
	return s, s.AwaitOrExit(s.IsHealthy)
}

func (s *server) Close()                    { s.Kill() }
func (s *server) Stop()                     { s.Kill() }
func (s *server) Cluster() *server          { return s }
func (s *server) ClientURLs() []string      { return []string{s.url} }
func (s *server) ReadyNotify() <-chan error { return closed() }
func (s *server) Err() <-chan error         { return closed() }

func closed() <-chan error {
	channel := make(chan error)
	close(channel)
	return channel
}
