<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm nightly" failures="0" errors="0" skipped="0" tests="1">
    <testcase classname="raftstorm.own" name="runs" time="0.2">
      <system-out>1 run: 1 valid</system-out>
    </testcase>
  </testsuite>
</testsuites>
