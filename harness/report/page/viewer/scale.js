/**
 * A piecewise linear map between times and positions on the time axis.
 *
 * A message takes microseconds and a fault lasts seconds, so no linear axis can show both. Here the
 * gap between two events grows only with the logarithm of its duration.
 */
class TimeScale {
  /**
   * @param {number[]} times The times of the events. Without any, the scale is linear.
   * @param {number} end The end of the run.
   */
  constructor(times, end) {
    this.times = [...new Set([0, ...times, end])].sort((a, b) => a - b);
    this.positions = [0];
    for (let i = 1; i < this.times.length; i++) {
      const milliseconds = (this.times[i] - this.times[i - 1]) / 1e6;
      this.positions.push(this.positions[i - 1] + 1 + 0.6 * Math.log10(1 + milliseconds));
    }
    this.length = this.positions[this.positions.length - 1];
  }

  /** @param {number} time */
  toPosition(time) {
    return interpolate(this.times, this.positions, time);
  }

  /** @param {number} position */
  toTime(position) {
    return interpolate(this.positions, this.times, position);
  }

  /** @param {Span} view */
  measure(view) {
    return this.toPosition(view[1]) - this.toPosition(view[0]);
  }

  /**
   * Return a view that stays within the run.
   *
   * @param {number} time The time to show.
   * @param {number} width The distance between the first and the last position.
   * @param {number} fraction Where to show the time, from 0 (left) to 1 (right).
   * @returns {Span}
   */
  placeView(time, width, fraction) {
    const size = clamp(width, this.length * 1e-8, this.length);
    const start = clamp(this.toPosition(time) - fraction * size, 0, this.length - size);
    return [this.toTime(start), this.toTime(start + size)];
  }

  /**
   * @param {Span} view
   * @param {number} fraction From 0 (left) to 1 (right).
   */
  getTimeAt(view, fraction) {
    return this.toTime(this.toPosition(view[0]) + fraction * this.measure(view));
  }

  /**
   * @param {Span} view
   * @param {number} time
   */
  getFraction(view, time) {
    return (this.toPosition(time) - this.toPosition(view[0])) / this.measure(view);
  }
}

/**
 * @param {number[]} inputs At least two, in increasing order.
 * @param {number[]} outputs
 * @param {number} value
 */
function interpolate(inputs, outputs, value) {
  const i = clamp(bisect(inputs, (input) => input <= value) - 1, 0, inputs.length - 2);
  const fraction = (value - inputs[i]) / (inputs[i + 1] - inputs[i]);
  return outputs[i] + fraction * (outputs[i + 1] - outputs[i]);
}
