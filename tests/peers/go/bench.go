package main

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// bench runs redsync or redislock as a child of the benchmark, with the protocol of
// tests/bench/versus/station.rs. It is started as `--job scenario library url setting=number ...`.
type bench struct {
	take     lock
	settings map[string]int64
	parent   *bufio.Reader
}

const (
	turn            = 50 * time.Millisecond
	betweenReleases = 15 * time.Millisecond
	patience        = 90 * time.Second
)

func runBench(take lock, scenario string, settings []string) {
	b := &bench{take, map[string]int64{}, bufio.NewReader(os.Stdin)}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		b.settings[name], _ = strconv.ParseInt(value, 10, 64)
	}
	switch scenario {
	case "uncontended":
		b.uncontended()
	case "contended-share":
		b.contended()
	case "hand-over":
		b.handOver()
	default:
		panic(scenario)
	}
	fmt.Println("done")
}

func (b *bench) uncontended() {
	tasks := int(b.settings["tasks"])
	b.pairs(tasks)
	for {
		b.ready()
		begun, cpu := now(), cpuTime()
		pairs := b.pairs(tasks)
		report("elapsed_ns", now()-begun)
		report("cpu_ns", cpuTime()-cpu)
		report("pairs", pairs)
	}
}

func (b *bench) pairs(tasks int) int64 {
	until := now() + int64(turn)
	var pairs atomic.Int64
	inParallel(tasks, func(task int) {
		for now() < until {
			b.section(int64(task), 0)
			pairs.Add(1)
		}
	})
	return pairs.Load()
}

func (b *bench) contended() {
	b.section(1<<32+int64(os.Getpid()), 0)
	b.ready()
	cpu := cpuTime()
	waiters, share := int(b.settings["waiters"]), int(b.settings["share"])
	rows := make([][]int64, waiters*share)
	inParallel(waiters, func(waiter int) {
		for round := range share {
			asked := now()
			begun, held := b.section(0, b.settings["hold_us"]*1000)
			rows[waiter*share+round] = []int64{int64(waiter), asked, begun, held}
		}
	})
	report("cpu_ns", cpuTime()-cpu)
	for _, row := range rows {
		report("section", row...)
	}
}

func (b *bench) handOver() {
	keys := int(b.settings["keys"])
	if b.settings["holds"] == 1 {
		unlocks := make([]func() error, keys)
		for key := range keys {
			unlocks[key] = b.hold(int64(key))
		}
		b.ready()
		time.Sleep(time.Duration(b.settings["wait_ms"]) * time.Millisecond)
		for key, unlock := range unlocks {
			time.Sleep(betweenReleases)
			released := now()
			check(unlock())
			report("released", int64(key), released)
		}
		return
	}
	b.section(1<<32+int64(os.Getpid()), 0)
	b.ready()
	waiters := int(b.settings["waiters"])
	began := make([]int64, keys*waiters)
	inParallel(len(began), func(waiter int) {
		began[waiter], _ = b.section(int64(waiter/waiters), 0)
	})
	for waiter, at := range began {
		report("began", int64(waiter/waiters), at)
	}
}

// section runs one section under the lock, and returns its start and duration.
func (b *bench) section(key, work int64) (begun, held int64) {
	unlock := b.hold(key)
	begun = now()
	for now()-begun < work {
	}
	held = now() - begun
	check(unlock())
	return begun, held
}

func (b *bench) hold(key int64) func() error {
	unlock, err := b.take(fmt.Sprint("bench:lock:", key), patience)
	check(err)
	return unlock
}

func (b *bench) ready() {
	fmt.Println("ready")
	if _, err := b.parent.ReadString('\n'); err != nil {
		os.Exit(0) // The benchmark is over.
	}
}

func inParallel(count int, work func(number int)) {
	var running sync.WaitGroup
	for number := range count {
		running.Add(1)
		go func() {
			defer running.Done()
			work(number)
		}()
	}
	running.Wait()
}

func report(name string, values ...int64) {
	fmt.Println(name, strings.Trim(fmt.Sprint(values), "[]"))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// Nanoseconds of the machine's monotonic clock.
func now() int64 {
	var time unix.Timespec
	check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &time))
	return time.Nano()
}

func cpuTime() int64 {
	var time unix.Timespec
	check(unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &time))
	return time.Nano()
}
