// Draws many small rectangles directly into a pixel buffer. As canvas shapes, each would cost a thousand times as much.

const layer = document.createElement("canvas");
const layerContext = layer.getContext("2d", { willReadFrequently: true });

// `paint(fill)` calls `fill(x, y, width, height, colour)` in CSS pixels; the colour is one that `toPixel` returned.
function paintPixels(context, width, height, paint) {
  const scale = devicePixelRatio || 1, pixelWidth = Math.ceil(width * scale), pixelHeight = Math.ceil(height * scale);
  if (layer.width !== pixelWidth || layer.height !== pixelHeight) [layer.width, layer.height] = [pixelWidth, pixelHeight];
  const image = new ImageData(pixelWidth, pixelHeight), pixels = new Uint32Array(image.data.buffer);
  const minX = Math.floor(LEFT * scale), maxX = Math.ceil((width - RIGHT) * scale);
  paint((x, y, rectWidth, rectHeight, colour) => {
    const left = Math.max(minX, Math.round(x * scale));
    const right = Math.min(maxX, Math.max(left + 1, Math.round((x + rectWidth) * scale)));
    const top = Math.max(0, Math.round(y * scale)), bottom = Math.min(pixelHeight, Math.max(top + 1, Math.round((y + rectHeight) * scale)));
    for (let line = top * pixelWidth; line < bottom * pixelWidth; line += pixelWidth) {
      for (let offset = line + left; offset < line + right; offset++) pixels[offset] = colour;
    }
  });
  layerContext.putImageData(image, 0, 0);
  context.drawImage(layer, 0, 0, pixelWidth / scale, pixelHeight / scale);
}

// A colour of the style sheet as a pixel, with an opacity from 0 to 1.
function toPixel(colour, opacity = 1) {
  const context = Object.assign(document.createElement("canvas"), { width: 1, height: 1 }).getContext("2d");
  context.fillStyle = colour;
  context.fillRect(0, 0, 1, 1);
  const rgba = context.getImageData(0, 0, 1, 1).data;
  rgba[3] *= opacity;
  return new Uint32Array(rgba.buffer)[0];
}
