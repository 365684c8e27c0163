// Counts what the last line of `npm test` reports, names what failed, and notes the time of each file. All goes to the
// file named by ANANTA_TEST_SUMMARY.
import { writeFileSync } from "node:fs";

/** One line for an error. Vitest's message shortens a value to `[ Array(1) ]`, so the value that was found follows. */
function lineOf(error) {
  const [message] = String(error?.message ?? error).split("\n");
  if (typeof error?.actual !== "string" || !/Array\(\d|…/.test(message)) return message;
  return `${message}; found ${error.actual.replace(/\s+/g, " ").slice(0, 400)}`;
}

export default class SummaryReporter {
  onTestRunEnd(modules, unhandledErrors) {
    const counts = { passed: 0, failed: 0, skipped: 0 };
    const failures = [];
    const times = [];
    const fail = (where, errors) => {
      counts.failed += 1;
      failures.push(`${where}: ${errors.length > 0 ? lineOf(errors[0]) : "did not finish"}`);
    };
    for (const error of unhandledErrors) fail("outside the tests", [error]);
    for (const module of modules) {
      const file = module.relativeModuleId;
      const { duration, collectDuration, setupDuration } = module.diagnostic();
      times.push({ file, project: module.project.name, seconds: (duration + collectDuration + setupDuration) / 1_000 });
      if (module.errors().length > 0) fail(file, module.errors()); // did not load, or a hook of the file failed
      for (const suite of module.children.allSuites())
        if (suite.errors().length > 0) fail(`${file} > ${suite.fullName}`, suite.errors());
      for (const test of module.children.allTests()) {
        const { state, errors = [] } = test.result();
        if (state === "passed" || state === "skipped") counts[state] += 1;
        else fail(`${file} > ${test.fullName}`, errors); // "pending": never finished
      }
    }
    const summary = process.env.ANANTA_TEST_SUMMARY;
    if (summary) writeFileSync(summary, JSON.stringify({ ...counts, failures, times }));
  }
}
