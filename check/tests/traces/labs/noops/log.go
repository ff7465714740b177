package raft

import "slices"

type Entry struct {
	// Number counts the commands up to and including this entry.
	Index, Term, Number int
	Command             any
}

// The first of a Log's entries stands for the snapshot's last.
type Log struct{ Entries []*Entry }

func (l *Log) first() *Entry       { return l.Entries[0] }
func (l *Log) last() *Entry        { return l.Entries[len(l.Entries)-1] }
func (l *Log) at(index int) *Entry { return l.Entries[index-l.first().Index] }

func (l *Log) after(index int) []*Entry {
	return slices.Clone(l.Entries[index+1-l.first().Index:])
}

func (l *Log) has(index, term int) bool {
	return index >= l.first().Index && index <= l.last().Index && l.at(index).Term == term
}

func (l *Log) add(term int, command any) {
	entry := &Entry{l.last().Index + 1, term, l.last().Number, command}
	if command != nil {
		entry.Number++
	}
	l.Entries = append(l.Entries, entry)
}

func (l *Log) merge(entries []*Entry) {
	for _, entry := range entries {
		if !l.has(entry.Index, entry.Term) {
			l.Entries = append(l.Entries[:entry.Index-l.first().Index], entry)
		}
	}
}

func (l *Log) compact(last Entry) {
	kept := []*Entry{&last}
	if l.has(last.Index, last.Term) {
		kept = append(kept, l.after(last.Index)...)
	}
	l.Entries = kept
}
