package trilith

import (
	"crypto/rand"
	"slices"
	"sync"
)

const (
	// A partition stores this many responses for each client id.
	maxSessionResponses = 1024
	// If this many sessions have writes in flight, the current one overflows.
	maxSessions = 32
)

// sequences numbers the writes of one client, so that a write is applied only once even if it is
// sent several times. Writes that would push out the response to a slow one use another session.
type sequences struct {
	mutex    sync.Mutex
	sessions []*session
	current  *session
}

// session has the sequence numbers of one client id.
type session struct {
	client []byte
	next   uint64
	// Writes that may still be retried, and the lowest of them. Nodes store responses from the lowest
	// one on.
	inFlight map[uint64]struct{}
	lowest   uint64
}

// ticket is the sequence number of one write.
type ticket struct {
	session  *session
	sequence uint64
}

func newSequences() *sequences {
	first := newSession()
	return &sequences{sessions: []*session{first}, current: first}
}

func newSession() *session {
	client := make([]byte, 16)
	// It never returns an error.
	_, _ = rand.Read(client)
	return &session{client: client, next: 1, lowest: 1, inFlight: map[uint64]struct{}{}}
}

// begin reserves a sequence number for each response of a write. The write has the first one.
func (s *sequences) begin(responses uint64) ticket {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.current.next+responses-s.current.lowest > maxSessionResponses {
		s.switchSession()
	}
	write := ticket{s.current, s.current.next}
	s.current.next += responses
	s.current.inFlight[write.sequence] = struct{}{}
	return write
}

func (s *sequences) switchSession() {
	idle := slices.IndexFunc(s.sessions, func(other *session) bool { return len(other.inFlight) == 0 })
	if idle >= 0 {
		s.current = s.sessions[idle]
	} else if len(s.sessions) < maxSessions {
		s.current = newSession()
		s.sessions = append(s.sessions, s.current)
	}
}

// end says that a write will not be retried.
func (s *sequences) end(write ticket) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	session := write.session
	delete(session.inFlight, write.sequence)
	for session.lowest < session.next {
		if _, found := session.inFlight[session.lowest]; found {
			break
		}
		session.lowest++
	}
}

// lowestInFlight returns the lowest write of the same session that may still be retried.
func (s *sequences) lowestInFlight(write ticket) uint64 {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return write.session.lowest
}
